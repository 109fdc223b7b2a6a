'use strict';
(() => {
  const POLL_MS = 1000, TIMEOUT_MS = 4000, SAMPLES = 300;
  const LAG_WARNING_BYTES = 1 << 20; // A replica with less lag is shown as up to date.
  const byId = (id) => document.getElementById(id);
  const integerFormat = new Intl.NumberFormat('en');
  const compactFormat = new Intl.NumberFormat('en', { notation: 'compact', maximumFractionDigits: 1 });
  const formatCount = (n) => (n < 100000 ? integerFormat : compactFormat).format(n);
  const formatTime = (ms) => {
    const at = new Date(ms), isToday = at.toDateString() === new Date().toDateString();
    const time = at.toLocaleTimeString('en-GB');
    return isToday ? time : `${at.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })} ${time}`;
  };
  const formatBytes = (bytes) => {
    let unit = 0, n = bytes;
    while (n >= 999.5 && unit < 5) { n /= 1024; unit += 1; }
    return `${n >= 99.5 || Number.isInteger(n) ? Math.round(n) : n.toFixed(1)} ${['B', 'KB', 'MB', 'GB', 'TB', 'PB'][unit]}`;
  };
  const formatDuration = (ms) => {
    if (ms < 1) return `${Math.round(ms * 1000)} µs`;
    if (ms < 1000) return `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
    const s = ms / 1000;
    if (s < 120) return `${s < 10 ? s.toFixed(2) : Math.round(s)} s`;
    if (s < 7200) return `${Math.round(s / 60)} minutes`;
    return s < 172800 ? `${Math.round(s / 3600)} hours` : `${Math.round(s / 86400)} days`;
  };
  const pluralize = (n, noun) => `${integerFormat.format(n)} ${noun}${n === 1 ? '' : 's'}`;
  const formatAddress = (address) => (address.startsWith(':') ? location.hostname + address : address);

  /** Creates an element. `append` inserts strings as text nodes, so user input is never parsed as HTML. */
  const create = (tag, className, ...children) => {
    const element = document.createElement(tag);
    if (className) element.className = className;
    element.append(...children);
    return element;
  };
  /** Last data rendered in each section. Unchanged sections are skipped to preserve the user's text selection. */
  const rendered = new Map();
  const renderSection = (id, data, draw) => {
    const key = JSON.stringify(data);
    if (rendered.get(id) === key) return;
    rendered.set(id, key);
    byId(id).replaceChildren(...draw(data));
  };

  const chart = (id, roundUp, format) => {
    const figure = byId(id), svg = figure.querySelector('svg');
    const addShape = (tag, className) => {
      const element = document.createElementNS('http://www.w3.org/2000/svg', tag);
      element.setAttribute('class', className);
      svg.append(element);
      return element;
    };
    const setAttributes = (element, values) => Object.entries(values).forEach(([key, value]) => element.setAttribute(key, value));
    const lines = [0, 1, 2].map(() => [addShape('line', 'grid'), addShape('text', 'scale')]);
    const [limitLine, area, curve] = [addShape('line', 'limit'), addShape('path', 'area'), addShape('path', 'curve')];
    const [cursor, dot] = [addShape('line', 'cursor'), addShape('circle', 'dot')];
    const [from, to] = [addShape('text', 'from'), addShape('text', 'to')];
    from.textContent = '5 minutes ago';
    to.textContent = 'now';
    let values = [], limit = null, pointer = null, detail = '';
    const draw = () => {
      const { width, height } = svg.getBoundingClientRect(), plotBottom = height - 20, plotTop = 14;
      const top = roundUp(Math.max(1, ...values));
      const x = (i) => ((i + SAMPLES - values.length) / (SAMPLES - 1)) * width;
      const y = (value) => plotBottom - (value / top) * (plotBottom - plotTop);
      lines.forEach(([line, label], i) => {
        const value = (top * i) / 2;
        setAttributes(line, { x1: 0, x2: width, y1: y(value), y2: y(value) });
        setAttributes(label, { x: 0, y: y(value) - 4 });
        label.textContent = i === 0 ? '' : format(value);
      });
      const path = values.map((value, i) => `${i === 0 ? 'M' : 'L'}${x(i).toFixed(1)} ${y(value).toFixed(1)}`).join('');
      setAttributes(curve, { d: path });
      setAttributes(area, { d: path && `${path}L${width} ${plotBottom}L${x(0).toFixed(1)} ${plotBottom}Z` });
      const hasLimit = limit !== null && limit <= top;
      setAttributes(limitLine, { x1: 0, x2: hasLimit ? width : 0, y1: y(hasLimit ? limit : 0), y2: y(hasLimit ? limit : 0) });
      setAttributes(from, { x: 0, y: height - 4 });
      setAttributes(to, { x: width, y: height - 4, 'text-anchor': 'end' });
      const at = pointer === null ? values.length - 1 : Math.round((pointer / width) * (SAMPLES - 1)) - SAMPLES + values.length;
      const value = values[at];
      const hasValue = value !== undefined;
      setAttributes(dot, { r: hasValue ? 3 : 0, cx: hasValue ? Math.min(x(at), width - 3) : 0, cy: hasValue ? y(value) : 0 });
      setAttributes(cursor, { x1: hasValue ? x(at) : 0, x2: hasValue ? x(at) : 0, y1: plotTop, y2: hasValue && pointer !== null ? plotBottom : plotTop });
      figure.querySelector('.now').textContent = hasValue ? format(value) : '–';
      const ago = values.length - 1 - at;
      figure.querySelector('.detail').textContent = hasValue && pointer !== null && ago > 0 ? `${formatDuration(ago * 1000)} ago` : detail;
    };
    svg.addEventListener('pointermove', (event) => { pointer = event.clientX - svg.getBoundingClientRect().left; draw(); });
    svg.addEventListener('pointerleave', () => { pointer = null; draw(); });
    new ResizeObserver(draw).observe(svg);
    return (next, nextLimit, nextDetail) => { [values, limit, detail] = [next, nextLimit, nextDetail]; draw(); };
  };
  /** Rounds an axis maximum up to a value that also gives a readable midpoint label. */
  const axisMax = (base) => (max) => {
    const unit = base ** Math.floor(Math.log(max) / Math.log(base));
    return [1, 2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600, base].map((n) => n * unit).find((top) => top >= max);
  };
  const charts = { commands: chart('commands', axisMax(10), formatCount), memory: chart('memory', axisMax(1024), formatBytes) };

  const memberStatus = (member) => {
    if (member.state === 'down') return ['bad', 'down'];
    if (member.state === 'suspected') return ['bad', 'unreachable'];
    if (member.state === 'copying') return ['warn', 'in full resync'];
    if (member.is_primary) return ['good', 'primary'];
    if (member.lag === null) return ['good', 'replica'];
    return member.lag < LAG_WARNING_BYTES ? ['good', 'up to date'] : ['warn', `${formatBytes(member.lag)} behind`];
  };
  const row = (member) => {
    const [severity, label] = memberStatus(member);
    const name = create('b', '', formatAddress(member.address));
    if (member.is_self) name.append(' ', create('i', '', 'this node'));
    return create('div', member.is_primary ? 'member primary' : 'member', name, create('span', severity, label));
  };
  const topology = ({ shards, witnesses }) => {
    const title = (shard) => (shard.slots === null ? 'all keys' : shard.slots === 0 ? 'no slots' : pluralize(shard.slots, 'slot'));
    const cards = shards.map((shard) => create('div', shard.is_own && shards.length > 1 ? 'shard own' : 'shard', create('h3', '', title(shard)), ...shard.members.map(row)));
    if (witnesses.length > 0) {
      const rows = witnesses.map((witness) => row({ ...witness, is_primary: true }));
      rows.forEach((element) => { const last = element.lastChild; if (last.textContent === 'primary') last.textContent = 'witness'; });
      cards.push(create('div', 'shard', create('h3', '', 'witnesses (no data)'), ...rows));
    }
    return cards;
  };
  const summary = ({ node, ready, shards }) => {
    if (!ready.ok) return `Not ready: ${ready.reason}.`;
    const shard = shards.find((it) => it.is_own);
    const ownNode = shard && shard.members.find((it) => it.is_self);
    if (!ownNode) return 'Witness: takes part in Raft but stores no data.';
    const group = node.group === null ? '' : ` in group ${node.group}`;
    if (!ownNode.is_primary) return `Replica of ${formatAddress(shard.members[0].address)}${group}, ${memberStatus(ownNode)[1] === 'replica' ? 'link up' : memberStatus(ownNode)[1]}.`;
    const replicas = shard.members.filter((it) => !it.is_primary);
    if (replicas.length === 0) return `Primary${group} with no replicas. This node holds the only copy of its data.`;
    const unhealthy = replicas.filter((it) => memberStatus(it)[0] !== 'good');
    const role = `Primary${group} with ${pluralize(replicas.length, 'replica')}`;
    if (unhealthy.length === 0) return `${role}, up to date.`;
    return `${role}: ${unhealthy.map((it) => `${formatAddress(it.address)} is ${memberStatus(it)[1]}`).join(', ')}.`;
  };
  const causes = {
    automatic: 'primary unreachable', planned: 'planned switchover', shutdown: 'primary shutdown',
    forced: 'forced by an operator', takeover: 'takeover without a quorum',
  };
  const placeholder = (label) => [create('li', 'empty', label)];
  const failovers = (list) => (list.length === 0 ? placeholder('None since this node started.') : list.map((it) => create(
    'li', '', create('time', '', formatTime(it.at_ms)),
    create('span', 'description', `${formatAddress(it.from)} → ${formatAddress(it.to)}: ${causes[it.cause] || it.cause}`),
    create('span', 'meta', `took ${formatDuration(it.took_ms)}`),
  )));
  const slow = (list) => (list.length === 0 ? placeholder('None.') : list.map((it) => create(
    'li', '', create('time', '', formatTime(it.at_s * 1000)), create('span', '', formatDuration(it.micros / 1000)),
    create('code', '', it.command), create('span', 'meta', it.name ? `${it.name} (${it.client})` : it.client),
  )));
  const metrics = ({ load, keys }) => {
    const metric = (name, value, note) => create('div', '', create('dt', '', name), create('dd', '', value, ...(note ? [' ', create('small', '', note)] : [])));
    if (!load) return [metric('Metrics', 'not available yet')];
    return [
      metric('Keys', formatCount(keys.all), keys.expiring > 0 ? `${formatCount(keys.expiring)} with TTL` : ''),
      metric('Clients', formatCount(load.clients), load.blocked > 0 ? `${formatCount(load.blocked)} blocked` : `of ${formatCount(load.clients_max)}`),
      metric('Hit rate', load.hits === null ? '–' : `${(load.hits * 100).toFixed(1)} %`),
      metric('Network in', `${formatBytes(load.bytes_in)}/s`), metric('Network out', `${formatBytes(load.bytes_out)}/s`),
      metric('Evicted', formatCount(keys.evicted), 'keys'), metric('Errors', formatCount(load.errors), 'replies'),
    ];
  };

  const render = (status) => {
    const { node, memory, load, keys, history } = status;
    const address = formatAddress(node.address);
    document.title = `${address} · Almandine`;
    byId('address').textContent = address;
    byId('version').textContent = node.version;
    byId('summary').textContent = summary(status);
    byId('summary').className = status.ready.ok ? '' : 'bad';
    byId('uptime').textContent = `Up for ${formatDuration(node.uptime_s * 1000)}`;
    const peak = history.commands.length > 0 ? `peak ${formatCount(Math.max(...history.commands))}` : '';
    charts.commands(history.commands, null, peak);
    const limit = memory && memory.limit;
    charts.memory(history.memory, limit, memory ? (limit ? `of ${formatBytes(limit)}` : 'no limit') : '');
    renderSection('figures', { load, keys }, metrics);
    byId('topology').className = status.shards.length + status.witnesses.length > 1 ? '' : 'single';
    renderSection('topology', { shards: status.shards, witnesses: status.witnesses }, topology);
    byId('failovers-section').hidden = status.failovers === null;
    renderSection('failovers', status.failovers || [], failovers);
    renderSection('slow', status.slow, slow);
  };

  let lastResponseAt = Date.now();
  const setLinkState = (state, label) => {
    document.body.dataset.link = state;
    if (byId('link').textContent !== label) byId('link').textContent = label;
  };
  const refresh = async () => {
    try {
      const response = await fetch('status.json', { signal: AbortSignal.timeout(TIMEOUT_MS), cache: 'no-store' });
      if (response.status === 401 || response.status === 403) {
        setLinkState('lost', 'Authentication required: reload the page');
        return;
      }
      if (!response.ok) throw new Error(response.statusText);
      const status = await response.json();
      render(status);
      lastResponseAt = Date.now();
      const isBusy = status.age_ms !== null && status.age_ms > 3000;
      setLinkState('live', isBusy ? `busy for ${formatDuration(status.age_ms)}` : 'live');
    } catch (error) {
      setLinkState('lost', `no response since ${formatTime(lastResponseAt)}, retrying`);
    }
  };
  const poll = async () => {
    if (!document.hidden) await refresh();
    setTimeout(poll, POLL_MS);
  };
  document.addEventListener('visibilitychange', () => { if (!document.hidden) refresh(); });
  poll();
})();

// Polls /status.json and /diagnosis.json, and renders the sections of the console.

const POLL_MS = 1000, DIAGNOSIS_POLL_MS = 2000, TIMEOUT_MS = 4000, SLOTS = 16384, SHARD_COLORS = 6, PROBLEMS_MAX = 4;
/** A replica with more lag, or a command thread whose report is older, is highlighted. */
const LAG_WARNING_BYTES = 1 << 20, BUSY_MS = 3000;
const HEALTH = { healthy: ['good', 'Healthy'], degraded: ['warn', 'Degraded'], unavailable: ['bad', 'Unavailable'] };

const sum = (items, value) => items.reduce((total, it) => total + (value(it) ?? 0), 0);
const percent = (share) => `${(share * 100).toFixed(3)}%`;
const isReachable = (node) => node.is_self || node.state === 'up' || node.state === 'copying';
const isServing = (node) => isReachable(node) && !node.summary?.problem;
const isSpare = ({ slots, shard }) => slots === 0 && latest.shards[shard].members.length === 1;
const roleOf = (node) => (node.shard === null ? 'witness' : isSpare(node) ? 'spare' : node.is_primary ? 'primary' : 'replica');
/** Shard IDs in the order of their appearance, so that numbers and colours stay the same while slots move. */
const shardIds = [];
const shardIndex = (node) => {
  const { id } = latest.shards[node.shard];
  return shardIds.includes(id) ? shardIds.indexOf(id) : shardIds.push(id) - 1;
};
const shardColor = (index) => `shard${index % SHARD_COLORS}`;
const listOr = (items, placeholder) => (items.length > 0 ? items : [create('li', 'empty', placeholder)]);
const progressBar = (share, className) => withAttributes(create('progress', className), share === null ? {} : { value: share });

const renderHealth = (severity, label, summary, safety) => {
  byId('overview').className = `card ${severity}`;
  setText(byId('health'), label);
  setText(byId('summary'), summary);
  patch(byId('safety'), safety ? [new Text(safety)] : []);
  document.title = `${label} · Almandine`;
};

const describeDeployment = ({ node, shards, deployment: { nodes, health, site } }) => {
  const serving = shards.filter((shard) => shard.slots !== 0), size = pluralize(nodes.length, 'node');
  const single = serving.filter((shard) => shard.members.length === 1).length;
  // A shard stays durable under a primary whose own parameter says otherwise.
  const settings = nodes.filter((it) => it.is_primary && it.slots !== 0).map((it) => it.summary?.failover);
  const modes = new Set(settings.map((it) => it && (it.is_durable ? 'durable' : 'async')));
  const ackMode = modes.size === 0 || modes.has(undefined) ? '' : ` The ack-mode is ${[...modes].join(' or ')}.`;
  const mode = (site?.role === 'standby' ? ' This site is the standby.' : '') + ackMode;
  if (node.mode === 'cluster') {
    const risk = single > 0 ? ` ${pluralize(single, 'shard')} ${single === 1 ? 'has' : 'have'} no replica.` : '';
    return `Cluster of ${size} in ${pluralize(serving.length, 'shard')}.${health === 'unavailable' ? '' : ' All slots are served.'}${risk}${mode}`;
  }
  const risk = single > 0 ? ' The primary holds the only copy of the data.' : '';
  if (node.group !== null) return `Replication group ${node.group} of ${size}.${risk}${mode}`;
  return nodes.length > 1 ? `Standalone replication with ${size} and no automatic failover.` : `Standalone node.${risk}`;
};

/** Any node of a shard may have served its backup, and the shard with the oldest one counts. */
const describeBackup = ({ shards, deployment: { nodes } }) => {
  const newest = (shard) => Math.max(0, ...nodes.map((node) => (node.shard === shard && node.summary?.backed_up_ms) || 0));
  const times = [...shards.keys()].filter((i) => shards[i].slots !== 0).map(newest);
  const isAwaited = (node) => node.id !== null && isReachable(node) && !node.summary?.failover;
  if (times.length === 0 || nodes.some(isAwaited)) return '';
  const oldest = Math.min(...times);
  return oldest > 0 ? `Last backup: ${formatTime(oldest)}.` : 'No complete backup is known to the running nodes.';
};

const renderOverview = (status) => {
  const { health, problems, tolerance } = status.deployment;
  const safety = [tolerance && withHost(tolerance), describeBackup(status)].filter(Boolean).join(' ');
  renderHealth(...HEALTH[health], describeDeployment(status), safety);
  const items = problems.slice(0, PROBLEMS_MAX).map((it, i) => create(
    'li', HEALTH[it.health][0], create('b', 'dot', `${withHost(it.text)}. `), it.remedy !== problems[i - 1]?.remedy && it.remedy,
  ));
  if (problems.length > PROBLEMS_MAX) items.push(create('li', '', `${problems.length - PROBLEMS_MAX} more: sort the nodes by status.`));
  patch(byId('problems'), items);
};

const renderTotals = ({ shards, deployment: { nodes } }) => {
  const tile = (id, name, value, note) => withAttributes(create('div', '', create('dt', '', name), create('dd', '', value), create('dd', 'note', note)), { id: `total-${id}` });
  const reporting = nodes.filter((node) => node.summary?.load);
  const total = (value) => sum(reporting, (node) => value(node.summary));
  // Each shard's keys count once: those of the primary or, if it does not report, of a replica.
  const owners = [...shards.keys()].filter((i) => shards[i].slots !== 0);
  const copies = owners.map((i) => reporting.find((node) => node.shard === i)?.summary.keys).filter(Boolean);
  const voters = nodes.filter((node) => node.vote && node.vote !== 'learner');
  const reachable = (list) => `${list.filter(isReachable).length} of ${list.length}`;
  const rate = (field) => `${formatBytes(total((it) => it.load[field]))}/s`;
  const keysNote = copies.length < owners.length ? `in ${copies.length} of ${pluralize(owners.length, 'shard')}` : `${formatCount(sum(copies, (it) => it.expiring))} with a TTL`;
  patch(byId('totals'), [
    tile('nodes', 'Nodes up', reachable(nodes), voters.length > 0 ? `voters: ${reachable(voters)}` : 'no voters'),
    tile('keys', 'Keys', formatCount(sum(copies, (it) => it.all)), keysNote),
    tile('clients', 'Clients', formatCount(total((it) => it.load.clients)), `${formatCount(total((it) => it.load.blocked))} blocked`),
    tile('network', 'Network in', rate('bytes_in'), `${rate('bytes_out')} out`),
    tile('evicted', 'Evicted keys', formatCount(total((it) => it.keys.evicted)), 'since startup'),
    tile('errors', 'Error replies', formatCount(total((it) => it.load.errors)), 'since startup'),
  ]);
};

/** The severity of each state of a site link, the worst first. */
const SITE_LINKS = { refused: 'bad', down: 'bad', held: 'warn', syncing: 'warn', up: 'good' };
const PEER_KINDS = { almandine: 'Almandine', cluster: 'Redis or Valkey cluster', sentinel: 'primary under Sentinel', server: 'single server' };
const SWITCH_STAGES = { preparing: 'Switching roles: the standby is catching up', draining: 'Switching roles: writes wait', aborted: 'The last switch was aborted' };
const renderSite = ({ deployment: { site, nodes } }) => {
  byId('site-section').hidden = !site;
  if (!site) return;
  const tile = (name, value, note, severity) => create(
    'div', '', create('dt', '', name), create('dd', severity && `dot ${severity}`, value), create('dd', 'note', note),
  );
  // A primary that does not report may have the worst link and the highest lag.
  const links = nodes.filter((it) => it.summary?.site_link || (it.is_primary && it.slots !== 0)).map((it) => it.summary?.site_link);
  const up = links.filter((it) => it?.state === 'up').length;
  const worst = Object.keys(SITE_LINKS).find((state) => links.some((it) => it?.state === state) && (state !== 'up' || up === links.length));
  const lag = Math.max(...links.map((it) => it?.lag_ms ?? Infinity));
  patch(byId('site'), [
    tile('This site', site.role, `${site.role === 'active' ? 'accepts writes' : 'read-only'} · site epoch ${site.epoch}`),
    tile('Other site', site.is_peer_reachable ? 'reachable' : 'unreachable', [PEER_KINDS[site.peer_kind], site.peer].filter(Boolean).join(' at '), site.is_peer_reachable ? 'good' : 'bad'),
    tile('Link', worst ?? 'unknown', `up in ${up} of ${pluralize(links.length, 'shard')}`, SITE_LINKS[worst]),
    tile('Lag of the standby', Number.isFinite(lag) ? formatDuration(lag) : 'unknown', 'upper bound, in the slowest shard'),
  ]);
  const stage = SWITCH_STAGES[site.switch];
  patch(byId('site-note'), stage ? [create('b', 'dot warn', stage), new Text(site.switch_problem ? ` (${site.switch_problem})` : '')] : []);
};

const charts = {
  commands: chart('commands', 10, formatCount), latency: chart('latency', 10, formatMicros), memory: chart('memory', 1024, formatBytes),
};
const renderCharts = ({ node, deployment }) => {
  const { latency, nodes } = deployment, isDay = byId('period').value === 'day';
  const history = isDay ? deployment.day : deployment.history;
  const events = deployment.events.map((it) => ({ ...it, text: withHost(it.text), age: Math.max(0, node.time_ms - it.at_ms) }));
  const [unit, units, gap] = isDay ? [HOUR_MS, 24, 450000] : [60000, 5, 5000];
  const span = Math.min(units, Math.ceil((history[0]?.[0] || 1) / unit)) * unit;
  const limits = nodes.filter((it) => it.summary?.memory).map((it) => it.summary.memory.limit);
  const limit = limits.length > 0 && limits.every(Boolean) ? `of ${formatBytes(sum(limits, (it) => it))} ` : '';
  const peak = formatCount(Math.max(0, ...history.map(([, commands]) => commands)));
  charts.commands({ span, gap, events, points: history.map(([age, commands]) => [age, commands]), describe: () => `peak ${peak}` });
  charts.memory({ span, gap, events, points: history.map(([age, , memory]) => [age, memory]), describe: () => `${limit}on ${pluralize(limits.length, 'node')}` });
  charts.latency({
    span, gap, events, points: latency.map(([age, it]) => [age, it.p99, it.p50, it.p999]),
    describe: ([, , p50, p999]) => `at p99 (p50 ${formatMicros(p50)}, p99.9 ${formatMicros(p999)})`,
  });
};

const renderSlots = ({ node, shards, deployment: { nodes, migrations } }) => {
  byId('slots-section').hidden = node.mode !== 'cluster';
  if (node.mode !== 'cluster') return;
  const width = byId('slots').clientWidth, primaries = nodes.filter((it) => it.is_primary);
  const pixels = ([first, last]) => ((last - first + 1) / SLOTS) * width;
  const block = ([first, last], attributes, title) => shape(
    'rect', { x: percent(first / SLOTS), width: percent((last - first + 1) / SLOTS), ...attributes }, shape('title', {}, `Slots ${first}–${last}: ${title}`),
  );
  const owned = primaries.flatMap((primary) => shards[primary.shard].ranges.flatMap((range) => {
    const number = `${shardIndex(primary) + 1}`, down = isServing(primary) ? '' : ' · down';
    const className = `${down ? 'bad' : shardColor(shardIndex(primary))} ${pixels(range) > 6 ? 'wide' : ''}`;
    const label = [`Shard ${number} · ${range.join('–')}${down}`, `Shard ${number}${down}`, number].find((text) => text.length * 7.5 + 4 < pixels(range));
    return [
      block(range, { class: className, height: 34 }, `shard ${number}, ${withHost(primary.address)}${down}`),
      ...(label ? [shape('text', { x: percent((range[0] + range[1] + 1) / 2 / SLOTS), y: 21 }, label)] : []),
    ];
  }));
  const moving = migrations.flatMap((it) => it.ranges.map((range) => block(range, { class: 'warn moving', y: 37, height: 5 }, `moving to ${it.to}`)));
  patch(byId('slots'), [block([0, SLOTS - 1], { class: 'unassigned wide', height: 34 }, 'unassigned'), ...owned, ...moving]);
  const count = (items) => integerFormat.format(sum(items, (it) => it.slots));
  setText(byId('slots-note'), `${count(primaries.filter(isServing))} of ${integerFormat.format(SLOTS)} have a working primary${moving.length > 0 ? `, ${count(migrations)} moving (underlined)` : ''}`);
};

const renderDatabases = ({ node: { mode }, shards, deployment: { nodes } }) => {
  const reports = nodes.flatMap((node) => (node.summary?.databases ?? []).map((it) => ({ ...it, node })));
  const numbers = [...new Set(reports.map((it) => it.number))].sort((a, b) => a - b);
  byId('databases-section').hidden = numbers.length === 0;
  patch(byId('databases'), numbers.map((number) => {
    const own = reports.filter((it) => it.number === number), { home } = own[0];
    const owner = nodes.find((it) => it.is_primary && shards[it.shard]?.ranges.some(([first, last]) => first <= home && home <= last));
    const kind = home === null ? 'sharded' : `whole, on ${owner ? withHost(owner.address) : 'no shard'}`;
    const held = own.filter((it) => it.node.is_primary && (home === null || it.node === owner));
    const limit = sum(held, (it) => it.limit), misses = sum(own, (it) => it.misses);
    const note = [
      pluralize(sum(held, (it) => it.keys), 'key'),
      `${formatBytes(sum(held, (it) => it.bytes))}${limit > 0 ? ` of ${formatBytes(limit)}` : ''}`,
      `${formatCount(sum(own, (it) => it.evicted))} evicted`,
      pluralize(sum(own, (it) => it.hits), 'hit'),
      `${formatCount(misses)} ${misses === 1 ? 'miss' : 'misses'}`,
      `${formatCount(sum(own, (it) => it.requests_per_s))} requests/s`,
    ].join(' · ');
    return create('li', '', create('span', '', create('b', '', `Database ${number}`), mode === 'cluster' ? ` ${kind}` : ''), create('span', 'meta', note));
  }));
};
const renderTransfers = ({ shards, deployment: { nodes, migrations } }) => {
  const item = (name, from, to, share, note) => create(
    'li', '', create('span', '', create('b', '', name), ` ${withHost(from)} → ${withHost(to)}`), progressBar(share), create('span', 'meta', note),
  );
  const stage = ({ is_running: isRunning, last_error: error, slots, slots_sent: sent }) => {
    if (!isRunning) return error ? `retrying: ${error}` : 'queued';
    if (sent === null) return 'running';
    return sent < slots ? `${integerFormat.format(sent)} of ${pluralize(slots, 'slot')} sent` : 'all slots sent, waiting for the target';
  };
  const moves = [...migrations].sort((a, b) => b.is_running - a.is_running).map((it) => item(
    `Migration of ${pluralize(it.slots, 'slot')}`, it.from, it.to, (it.slots_sent ?? 0) / it.slots, stage(it),
  ));
  const resyncs = nodes.filter((it) => it.state === 'copying' || (it.summary?.site_link && it.summary.resync)).map(({ address, shard, summary }) => item(
    'Full resync', summary?.site_link ? 'active site' : shards[shard].members[0].address, address, summary?.resync?.progress ?? null,
    summary?.resync ? `${formatBytes(summary.resync.bytes)} received` : 'running',
  ));
  byId('transfers-section').hidden = moves.length + resyncs.length === 0;
  patch(byId('transfers'), [...resyncs, ...moves]);
};

/** Returns a node's severity and status label. */
const statusOf = (node) => {
  if (!isReachable(node)) return ['bad', node.state === 'down' ? 'down' : 'unreachable'];
  if (node.state === 'copying') return ['warn', 'resyncing'];
  if (node.summary?.problem) return node.is_primary ? ['bad', 'not serving'] : ['warn', 'not ready'];
  if (node.summary?.age_ms > BUSY_MS) return ['warn', 'busy'];
  return node.lag >= LAG_WARNING_BYTES ? ['warn', 'lagging'] : ['good', 'up'];
};
const addressCell = (address, { summary, is_self: isSelf, id }) => {
  const host = address.slice(0, address.lastIndexOf(':'));
  const hasConsole = !isSelf && summary?.http_port && (!summary.is_http_local || /^(127\.|\[::1\]$|localhost$)/.test(host));
  const name = hasConsole ? withAttributes(create('a', '', address), { href: `${summary.is_https ? 'https' : 'http'}://${host}:${summary.http_port}/` }) : address;
  return withAttributes(create('span', '', name, isSelf && create('small', '', ' this node')), { title: id ?? '' });
};
const statusCell = (_, node) => {
  const [severity, label] = statusOf(node);
  return withAttributes(create('span', `badge ${severity}`, label), { title: node.summary?.problem ?? '' });
};
const memoryCell = (used, { summary: { memory: { limit }, vitals } }) => create(
  'span', '', formatBytes(used), limit && withAttributes(progressBar(used / limit, used > 0.9 * limit && !vitals?.tier ? 'warn' : ''), { title: `of ${formatBytes(limit)}` }),
);
const tierCell = (used, { summary }) => memoryCell(used, { summary: { memory: { limit: summary.vitals.tier.usage[1] } } });
const diskCell = (free, { summary: { vitals: { disk } } }) => withAttributes(
  create('span', '', formatBytes(free), progressBar(1 - free / Math.max(disk.total, 1), disk.shortfall > 0 ? 'warn' : '')),
  { title: `of ${formatBytes(disk.total)}; the next rewrite or resync needs ${formatBytes(disk.needed)}` },
);
/** `value` is what a column sorts by. A column without any value is hidden unless it is pinned. */
const COLUMNS = [
  { name: 'Node', value: (it) => withHost(it.address), cell: addressCell },
  { name: 'Status', value: (it) => ['bad', 'warn', 'good'].indexOf(statusOf(it)[0]), cell: statusCell },
  { name: 'Role', value: roleOf },
  { name: 'Shard', value: (it) => (it.slots === null || isSpare(it) ? null : shardIndex(it)), cell: (i) => create('span', `dot ${shardColor(i)}`, `${i + 1}`) },
  { name: 'Region', value: (it) => it.region },
  { name: 'Zone', value: (it) => it.zone },
  { name: 'Raft', value: (it) => it.vote },
  { name: 'Site link', value: (it) => it.summary?.site_link?.state, cell: (state) => create('span', `badge ${SITE_LINKS[state] ?? 'warn'}`, state) },
  ...[
    { name: 'Slots', value: (it) => (it.is_primary ? it.slots : null), cell: formatCount },
    { name: 'Keys', value: (it) => it.summary?.keys?.all, cell: formatCount },
    { name: 'Memory', value: (it) => it.summary?.memory?.used, cell: memoryCell },
    { name: 'Compression saves', value: (it) => it.summary?.memory?.saved, cell: formatBytes },
    { name: 'Tier', value: (it) => it.summary?.vitals?.tier?.usage[0], cell: tierCell },
    { name: 'Disk free', value: (it) => it.summary?.vitals?.disk?.free, cell: diskCell },
    { name: 'Disk needed', value: (it) => it.summary?.vitals?.disk?.needed, cell: formatBytes },
    { name: 'Cmd/s', value: (it) => it.commands, cell: formatCount },
    { name: 'p99', value: (it) => it.latency?.p99, cell: formatMicros, isPinned: true },
    { name: 'Hits', value: (it) => it.summary?.load?.hits, cell: (share) => `${Math.round(share * 100)} %` },
    { name: 'Clients', value: (it) => it.summary?.load?.clients, cell: formatCount },
    { name: 'Lag', value: (it) => (it.state === 'up' ? it.lag : null), cell: formatBytes },
    { name: 'Uptime', value: (it) => it.summary?.uptime_s, cell: (s) => (s < 120 ? `${s} s` : formatDuration(s * 1000)) },
  ].map((column) => ({ ...column, className: 'number' })),
  { name: 'Version', value: (it) => it.summary?.version ?? null },
];
const collator = new Intl.Collator('en', { numeric: true });
/** The selected column and its direction, or null for the order of the shards. */
let order = null;
const compareNodes = (...pair) => {
  const [a, b] = pair.map((node) => order.column.value(node) ?? null);
  if (a === null || b === null) return (a === null) - (b === null);
  return order.sign * (typeof a === 'number' ? a - b : collator.compare(a, b));
};

const renderNodes = ({ deployment: { nodes } }) => {
  const columns = COLUMNS.filter((column) => column.isPinned || nodes.some((node) => (column.value(node) ?? null) !== null));
  patch(byId('columns'), columns.map((column) => withAttributes(
    create('th', column.className, create('button', '', column.name)),
    order?.column === column ? { 'aria-sort': order.sign > 0 ? 'ascending' : 'descending' } : {},
  )));
  const words = byId('filter').value.toLowerCase().split(/\s+/);
  const shown = nodes.filter((node) => {
    const text = [withHost(node.address), roleOf(node), statusOf(node)[1], node.region, node.zone, node.vote].join(' ').toLowerCase();
    return words.every((word) => text.includes(word));
  });
  if (order) shown.sort(compareNodes);
  patch(byId('nodes'), shown.map((node) => create('tr', roleOf(node), ...columns.map(({ value, cell = String, className = '' }) => {
    const it = value(node) ?? null;
    return it === null ? create('td', `${className} empty`, '–') : create('td', className, cell(it, node));
  }))));
  const silent = nodes.filter((node) => !node.summary).length;
  const count = shown.length < nodes.length ? `${shown.length} of ${nodes.length} match` : `${nodes.length}`;
  setText(byId('nodes-note'), silent > 0 ? `${count} · totals exclude ${silent} without metrics` : count);
};

const renderRegions = ({ deployment: { regions = [], away_from_home: away = [] } }) => {
  byId('regions-section').hidden = regions.length === 0;
  setText(byId('regions-note'), away.map(withHost).join('; '));
  patch(byId('regions'), regions.map((it) => create('tr', '', ...[
    it.home ? `${it.name} (home)` : it.name, `${it.running} of ${it.nodes}`, `${it.primaries}`, `${it.voters}`,
    it.lag_ms === null ? '–' : `${it.lag_ms} ms`,
    Object.entries(it.round_trips_ms).map(([name, ms]) => `${ms} ms to ${name}`).join(', ') || '–',
    create('span', `badge ${it.loss_survived ? 'good' : 'warn'}`, it.loss_survived ? 'survived' : 'stops writes'),
  ].map((cell) => create('td', '', cell)))));
};

const renderEvents = ({ deployment: { events } }) => {
  patch(byId('events'), listOr(events.map((it) => create(
    'li', '', create('time', `dot ${it.severity}`, formatTime(it.at_ms)), create('span', '', withHost(it.text)),
  )), 'None since this node started.'));
};

/** Why findings are missing, each with a test for the nodes that it applies to. */
const GAPS = [
  [(it) => it.outcome === 'denied', 'The node does not accept this user. It needs the same password there, and permission for INFO.'],
  [(it) => it.outcome === 'no_reply', 'The node has not replied yet.'],
  [(it) => it.age_ms > BUSY_MS, 'The node is busy, so its findings are out of date.'],
  [(it) => it.hides_keys, 'Keys that this user may not read are left out.'],
  [(it) => it.hides_commands, 'Slow commands need permission for SLOWLOG GET.'],
  [(it) => it.hides_arguments, 'The arguments of slow commands need permission to read all keys in all databases.'],
  [(it) => it.hides_clients, 'Slow clients need permission for CLIENT LIST.'],
];
const originOf = (it) => `on ${it.is_primary ? '' : 'replica '}${withHost(it.node)}`;
const renderGaps = (nodes) => {
  const gaps = GAPS.map(([applies, text]) => [nodes.filter(applies), text]).filter(([affected]) => affected.length > 0);
  const items = gaps.map(([affected, text]) => {
    const more = affected.length > PROBLEMS_MAX ? ` and ${affected.length - PROBLEMS_MAX} more` : '';
    const names = affected.slice(0, PROBLEMS_MAX).map((it) => withHost(it.node)).join(', ');
    return create('li', '', create('span', '', create('b', '', `${names}${more}: `), text));
  });
  if (!nodes.some((it) => it.is_primary)) items.push(create('li', '', 'This node has no bus connection to a primary. Open the console of the primary, or run almandine top.'));
  byId('diagnosis-gaps-section').hidden = items.length === 0;
  patch(byId('diagnosis-gaps'), items);
};

/** The previous error counts by node and code, and when they arrived. */
let errorsBefore = { counts: new Map(), at: 0 };
const withErrorRates = (errors) => {
  const keyOf = (it) => `${it.node} ${it.code}`, { counts, at } = errorsBefore;
  errorsBefore = { counts: new Map(errors.map((it) => [keyOf(it), it.count])), at: Date.now() };
  const rateOf = (it) => Math.max(0, it.count - (counts.get(keyOf(it)) ?? it.count)) * 1000 / Math.max(1, errorsBefore.at - at);
  return errors.map((it) => ({ ...it, rate: Math.ceil(rateOf(it)) })).sort((a, b) => b.rate - a.rate);
};

const renderDiagnosis = ({ nodes, slow, hot_keys: hotKeys, big_keys: bigKeys, clients, errors }) => {
  const isPartial = nodes.some((it) => it.outcome !== 'shown');
  const list = (id, rows, placeholder, describe) => patch(byId(id), listOr(rows.map((it) => {
    const { time, name, details, value } = describe(it);
    const meta = [...details, originOf(it)].filter(Boolean).join(' · ');
    return create('li', '', time && create('time', '', time), create('span', '', create('code', '', name), create('span', 'meta', meta)), create('strong', '', value));
  }), isPartial ? 'None on the nodes that have reported.' : placeholder));
  const database = (it) => it.db > 0 && `database ${it.db}`;
  list('slow', slow, nodes.some((it) => it.hides_commands) ? 'None that this user may see.' : 'The slow log is empty.', (it) => ({
    time: formatTime(it.at_s * 1000), name: it.command, details: [it.name ? `${it.name} (${it.client})` : it.client], value: formatMicros(it.micros),
  }));
  list('hot-keys', hotKeys, 'No requests for keys yet.', (it) => ({
    name: it.key, details: [`${formatCount(it.calls_per_s)} command${it.calls_per_s === 1 ? '' : 's'}/s`, `${formatBytes(it.bytes_per_s)}/s`, database(it)],
    value: it.micros_per_s < 1000 ? '< 0.1 %' : `${(it.micros_per_s / 10000).toFixed(1)} %`,
  }));
  list('big-keys', bigKeys, 'No keys found.', (it) => ({
    name: it.key, details: [it.kind, it.elements !== null && pluralize(it.elements, 'element'), it.is_cold && 'in the tier', database(it)], value: formatBytes(it.bytes),
  }));
  list('slow-clients', clients, nodes.some((it) => it.hides_clients) ? 'None that this user may see.' : 'No client is behind.', (it) => ({
    name: it.name ? `${it.name} (${it.address})` : it.address, value: formatBytes(it.output_bytes + it.input_bytes),
    details: [it.kind, `ID ${it.id}`, it.user && `user ${it.user}`, `${formatBytes(it.output_bytes)} of replies`, `${formatBytes(it.input_bytes)} of requests`],
  }));
  list('errors', withErrorRates(errors), 'No error replies.', (it) => ({
    name: it.code, details: [it.rate > 0 && `${formatCount(it.rate)}/s now`], value: formatCount(it.count),
  }));
  const scanned = Math.min(100, ...nodes.map((it) => it.scanned_percent ?? 100));
  setText(byId('big-keys-note'), scanned < 100 ? `scanning: ${scanned} %` : 'estimated memory');
  renderGaps(nodes);
};

/** The last response, and when it arrived. */
let latest = null, lastResponseAt = Date.now();
const render = (status) => {
  const { node, ready } = status;
  setText(byId('address'), `Served by ${withHost(node.address)}`);
  setText(byId('version'), node.version);
  setText(byId('readiness'), ready.ok ? `This node is ready: ${ready.reason}` : `This node is not ready: ${ready.reason}`);
  for (const section of [renderOverview, renderTotals, renderSite, renderRegions, renderTransfers, renderCharts, renderSlots, renderDatabases, renderNodes, renderEvents]) section(status);
};
const setLinkState = (state, label) => {
  document.body.dataset.link = state;
  setText(byId('link'), label);
  if (state === 'lost') renderHealth('', 'Unknown', 'The data below is out of date. Try the console of another node.');
};
// Browsers refuse to fetch a URL with credentials, which a relative one inherits from the page.
const request = (path) => fetch(new URL(path, location.origin + location.pathname), { signal: AbortSignal.timeout(TIMEOUT_MS), cache: 'no-store' });
const refresh = async () => {
  try {
    const response = await request('status.json');
    if (response.status === 401 || response.status === 403) {
      setLinkState('lost', 'Authentication required: reload the page');
      return;
    }
    if (!response.ok) throw new Error(response.statusText);
    latest = await response.json();
  } catch (error) {
    setLinkState('lost', `no response since ${formatTime(lastResponseAt)}, retrying`);
    return;
  }
  lastResponseAt = Date.now();
  render(latest);
  setLinkState('live', latest.age_ms > BUSY_MS ? `busy for ${formatDuration(latest.age_ms)}` : 'updated every second');
};
const refreshDiagnosis = async () => {
  // `refresh` reports a lost connection or login.
  const diagnosis = await request('diagnosis.json').then((it) => (it.ok ? it.json() : null)).catch(() => null);
  if (diagnosis) renderDiagnosis(diagnosis);
};
/** A hidden page makes no requests, so the nodes stop measuring. */
const poll = async (update, intervalMs) => {
  try {
    if (!document.hidden) await update();
  } finally {
    setTimeout(poll, intervalMs, update, intervalMs);
  }
};

byId('period').addEventListener('change', () => latest && renderCharts(latest));
byId('filter').addEventListener('input', () => latest && renderNodes(latest));
// Clicks on a heading cycle through both directions and the default order.
byId('columns').addEventListener('click', ({ target }) => {
  const column = COLUMNS.find((it) => it.name === target.textContent);
  if (!column) return;
  const sign = column.className === 'number' ? -1 : 1;
  if (order?.column !== column) order = { column, sign };
  else order = order.sign === sign ? { column, sign: -sign } : null;
  renderNodes(latest);
});
document.addEventListener('visibilitychange', () => { if (!document.hidden) refresh(); });
poll(refresh, POLL_MS);
poll(refreshDiagnosis, DIAGNOSIS_POLL_MS);

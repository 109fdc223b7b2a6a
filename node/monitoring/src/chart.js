// Time series charts with event markers and a shared cursor. Times are ages in milliseconds.

const HOUR_MS = 3600000;
const PLOT = { left: 50, right: 6, top: 14, bottom: 22 };
const redraws = [];
/** The age under the pointer, or null. */
let cursorAge = null;
const moveCursor = (age) => { cursorAge = age; redraws.forEach((draw) => draw()); };

/** Rounds an axis maximum up to a value that also gives a readable midpoint label. */
const axisMax = (base, max) => {
  const unit = base ** Math.floor(Math.log(max) / Math.log(base));
  return [1, 2, 4, 6, 8, 10, 20, 40, 60, 100, 200, 400, 600, base].map((n) => n * unit).find((top) => top >= max);
};
/** An interval of more than `gap` between two points is not drawn. */
const splitAtGaps = (points, gap) => {
  const runs = [];
  points.forEach((point, i) => {
    if (i === 0 || points[i - 1][0] - point[0] > gap) runs.push([]);
    runs.at(-1).push(point);
  });
  return runs;
};
const nearest = (items, distance, limit) => items.filter((it) => distance(it) <= limit).sort((a, b) => distance(a) - distance(b))[0];

/** Returns a function that updates the chart. A point is `[age, ...values]`, and its first value is the main one. */
const chart = (id, base, format) => {
  const figure = byId(id), svg = figure.querySelector('svg');
  let data = { points: [], events: [], span: 60000, gap: 0, describe: () => '' };
  const plotWidth = () => svg.clientWidth - PLOT.left - PLOT.right;
  const draw = () => {
    const { span, gap, describe } = data, floor = svg.clientHeight - PLOT.bottom;
    const points = data.points.filter(([age]) => age <= span), events = data.events.filter(({ age }) => age <= span);
    const top = axisMax(base, Math.max(2, ...points.flatMap((point) => point.slice(1))));
    const x = (age) => (PLOT.left + (1 - age / span) * plotWidth()).toFixed(1);
    const y = (value) => (floor - (value / top) * (floor - PLOT.top)).toFixed(1);
    const shapes = [0, top / 2, top].flatMap((value) => [
      shape('path', { class: 'grid', d: `M${PLOT.left} ${y(value)}H${x(0)}` }),
      shape('text', { x: PLOT.left - 7, y: y(value), dy: 4, 'text-anchor': 'end' }, value ? format(value) : '0'),
    ]);
    shapes.push(
      shape('text', { x: PLOT.left, y: floor + 17 }, `${span < HOUR_MS ? pluralize(span / 60000, 'minute') : pluralize(span / HOUR_MS, 'hour')} ago`),
      shape('text', { x: x(0), y: floor + 17, 'text-anchor': 'end' }, 'now'),
    );
    for (const run of splitAtGaps(points, gap)) {
      const paths = run[0].slice(1).map((_, i) => `M${run.map((point) => `${x(point[0])} ${y(point[i + 1])}`).join('L')}`);
      shapes.push(shape('path', { class: 'area', d: `${paths[0]}V${floor}H${x(run[0][0])}Z` }));
      shapes.push(...paths.map((d, i) => shape('path', { class: `curve line${i}`, d })).reverse());
    }
    shapes.push(...events.map(({ age, severity, text }) => shape(
      'g', { class: `marker ${severity}` }, shape('title', {}, text),
      shape('path', { d: `M${x(age)} 8V${floor}` }), shape('circle', { cx: x(age), cy: 5, r: 3.5 }),
    )).reverse());
    const isPointing = cursorAge !== null;
    const point = nearest(points, ([age]) => Math.abs(age - (cursorAge ?? 0)), gap);
    const event = isPointing && nearest(events, ({ age }) => Math.abs(age - cursorAge), span / 70);
    if (isPointing) shapes.push(shape('path', { class: 'cursor', d: `M${x(cursorAge)} ${PLOT.top}V${floor}` }));
    if (point) shapes.push(shape('circle', { class: 'point', cx: x(point[0]), cy: y(point[1]), r: 3 }));
    patch(svg, shapes);
    const detail = isPointing ? `${cursorAge < 600000 ? `${Math.round(cursorAge / 1000)} s ago` : formatTime(Date.now() - cursorAge)}${event ? ` · ${event.text}` : ''}` : point ? describe(point) : 'no recent samples';
    setText(figure.querySelector('.now'), point ? format(point[1]) : '–');
    setText(figure.querySelector('.detail'), detail);
  };
  svg.addEventListener('pointermove', (event) => {
    const share = (event.clientX - svg.getBoundingClientRect().left - PLOT.left) / plotWidth();
    moveCursor(Math.min(1, Math.max(0, 1 - share)) * data.span);
  });
  svg.addEventListener('pointerleave', () => moveCursor(null));
  new ResizeObserver(draw).observe(svg);
  redraws.push(draw);
  return (next) => { data = next; draw(); };
};

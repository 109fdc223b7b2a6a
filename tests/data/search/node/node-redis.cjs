// The search API of node-redis. The argument is the protocol version.
const { deepEqual, equal, match } = require('node:assert/strict');
const { setTimeout } = require('node:timers/promises');
const { createClient, createCluster, createSentinel } = require('redis');
const { failover, mode, nodes } = require('./common.cjs');

const RESP = Number(process.argv[2]);
const index = `node${RESP}`;
const alias = `${index}-alias`;
const point = (x) => Buffer.from(new Float32Array([x, 0]).buffer);

function create() {
  if (mode === 'standalone') return createClient({ RESP, socket: nodes[0] });
  if (mode === 'cluster') return createCluster({ RESP, rootNodes: nodes.map((socket) => ({ socket })) });
  const socket = { reconnectStrategy: (attempts) => (attempts < 3 ? 50 : false) };
  return createSentinel({ RESP, name: 'mymaster', sentinelRootNodes: nodes, nodeClientOptions: { socket } });
}

async function write(client) {
  const vector = { type: 'VECTOR', ALGORITHM: 'HNSW', TYPE: 'FLOAT32', DIM: 2, DISTANCE_METRIC: 'L2' };
  await client.ft.create(index, { title: 'TEXT', price: 'NUMERIC', vector }, { PREFIX: `${index}:` });
  for (const [n, title] of ['running shoes', 'walking shoes', 'wool hat', 'rain coat'].entries()) {
    await client.hSet(`${index}:${n}`, { title, price: n, color: n % 2 ? 'blue' : 'red', vector: point(n) });
  }
  await client.ft.alter(index, { color: 'TAG' });
  await client.ft.aliasAdd(alias, index);
}

async function read(client) {
  const { ft } = client;
  const found = await ft.search(alias, 'shoe @color:{blue}');
  deepEqual(found.documents.map(({ value }) => value.title), ['walking shoes']);
  equal((await ft.info(index)).num_docs, 4);
  const PARAMS = { v: point(3) };
  const nearest = await ft.search(index, '*=>[KNN 2 @vector $v AS d]', { PARAMS, SORTBY: 'd', RETURN: 'd' });
  deepEqual(nearest.documents.map(({ id, value }) => [id, value.d]), [[`${index}:3`, '0'], [`${index}:2`, '1']]);

  const STEPS = [
    { type: 'GROUPBY', properties: '@color', REDUCE: { type: 'SUM', property: '@price', AS: 'sum' } },
    { type: 'SORTBY', BY: '@sum' },
  ];
  const sums = (page) => page.results.map((row) => `${row.color} ${row.sum}`);
  const page = await ft.aggregateWithCursor(index, '*', { STEPS, COUNT: 1 });
  deepEqual(sums(page), ['red 2']);
  deepEqual(sums(await ft.cursorRead(index, page.cursor)), ['blue 4']);

  const hybrid = await ft.hybrid(index, {
    SEARCH: { query: 'hat' },
    VSIM: { field: '@vector', vector: '$v', method: { type: 'KNN', K: 2 } },
    COMBINE: { method: { type: 'RRF', CONSTANT: 60 }, YIELD_SCORE_AS: 'both' },
    LOAD: '@title',
    PARAMS,
  });
  deepEqual(hybrid.results.map((row) => row.title), ['wool hat', 'rain coat']);

  match(await ft.explain(index, 'wool hat'), /INTERSECT/);
  deepEqual((await ft.tagVals(index, 'color')).sort(), ['blue', 'red']);
  await ft.aliasUpdate(alias, index);
  await ft.aliasDel(alias);
  await ft.dropIndex(index, { DD: true });
  for (const n of [0, 1, 2, 3]) equal(await client.exists(`${index}:${n}`), 0);
}

async function main() {
  const client = create().on('error', (error) => console.error(error.message));
  await client.connect();
  await write(client);
  const masters = () => String(client.masters.map((node) => node.address).sort());
  const before = mode === 'cluster' && masters();
  await failover();
  // The cluster client sends commands to a dead node until it refreshes its topology, after five seconds.
  while (mode === 'cluster' && masters() === before) await setTimeout(50);
  await read(client);
  process.exit();
}

main();

// The hash and JSON repositories of Redis OM for Node.js.
const { deepEqual, equal } = require('node:assert/strict');
const { Repository, Schema } = require('redis-om');
const { createClient, createCluster } = require('redis4');
const { failover, mode } = require('./common.cjs');

const types = {
  name: 'string', text: 'text', year: 'number', done: 'boolean', labels: 'string[]', due: 'date', place: 'point',
};
const fields = {
  // First, because Redis Stack 7.4 misses phonetic matches in a field that follows one of another type.
  owner: { type: 'text', matcher: 'dm:en', weight: 2 },
  ...Object.fromEntries(Object.entries(types).map(([name, type]) => [name, { type }])),
};
fields.year.sortable = true;

async function write(tasks) {
  await tasks.createIndex();
  for (const [n, text] of ['Walking the dog', 'Bake fresh bread', 'Paint the fence'].entries()) {
    const place = { longitude: n, latitude: 50 };
    const labels = ['home', `list-${n}`];
    const owner = ['John', 'Catherine', 'Jon'][n];
    const due = new Date(2020, n);
    await tasks.save(`${n}`, { name: `task ${n}`, text, owner, year: n, done: n === 1, labels, due, place });
  }
}

async function read(tasks) {
  await tasks.createIndex();
  const where = (field) => tasks.search().where(field);
  for (const [search, expected] of [
    [where('name').equals('task 1').or('year').gt(1), [1, 2]],
    [where('done').is.false().and('year').not.between(1, 2), [0]],
    [where('text').matches('walks'), [0]],
    [where('text').matchesExactly('fresh bread'), [1]],
    [where('text').matches('fense', { fuzzyMatching: true }), [2]],
    [where('text').matches('pai*'), [2]],
    [where('owner').matches('Jon'), [0, 2]],
    [where('name').not.equals('task 0').and('name').not.equals('task 1'), [2]],
    [where('done').is.false().and((group) => group.where('year').lt(1).or('owner').matches('Catherine')), [0]],
    [tasks.searchRaw('@labels:{home} @year:[1 +inf]'), [1, 2]],
    [where('labels').containsOneOf('list-0', 'list-2'), [0, 2]],
    [where('due').after(new Date(2020, 1)), [2]],
    [where('place').inRadius((circle) => circle.origin(0, 50).radius(100).kilometers), [0, 1]],
  ]) {
    const found = await search.sortAscending('year').return.all({ pageSize: 1 });
    deepEqual(found.map((task) => task.year), expected, search.query);
  }
  equal(await tasks.search().return.maxId('year'), '2');
  equal((await tasks.search().sortDescending('year').return.first()).owner, 'Jon');
  deepEqual(await tasks.search().sortAscending('year').return.pageOfIds(1, 1), ['1']);
  deepEqual((await tasks.fetch('1')).labels, ['home', 'list-1']);
  await tasks.expire('1', 3600);
  await tasks.remove('2');
  equal(await tasks.search().return.count(), 2);
  await tasks.dropIndex();
}

// Redis OM needs node-redis 4, which has no Sentinel client, so each half has its own connection.
async function withRepositories(primary, half) {
  const node = { url: `redis://${primary}` };
  const client = mode === 'cluster' ? createCluster({ rootNodes: [node] }) : createClient(node);
  await client.connect();
  for (const dataStructure of ['HASH', 'JSON']) {
    await half(new Repository(new Schema(`task-${dataStructure}`, fields, { dataStructure }), client));
  }
  await client.disconnect();
}

async function main() {
  await withRepositories(process.env.PRIMARY, write);
  await withRepositories(await failover(), read);
}

main();

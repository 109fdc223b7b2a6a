// Kills one consumer of a group in mid-batch; two other consumers claim its pending entries and finish the stream.
// Arguments: the port of a node on the loopback interface, and "cluster" for cluster mode. The script forks itself
// to run the consumer that is killed.

const assert = require('node:assert');
const { fork } = require('node:child_process');
const Redis = require('ioredis');

const [port, cluster, role] = process.argv.slice(2);
const address = { port: Number(port), host: '127.0.0.1' };
const connect = () => (cluster === 'cluster' ? new Redis.Cluster([address]) : new Redis(address));

const ORDERS = '{shop}orders';
const SHIPPED = '{shop}shipped';
const GROUP = 'shipping';
const ENTRIES = 1000;
const BATCH = 50;
// The victim dies in the middle of its third batch.
const KILL_AFTER = 2 * BATCH + 20;
// Minimum idle time before another consumer may claim a pending entry.
const IDLE_MS = 100;

// Acknowledges an entry and counts it atomically. Only the first acknowledgement counts.
const SHIP = `
  if redis.call("XACK", KEYS[1], ARGV[1], ARGV[2]) == 1 then
    return redis.call("HINCRBY", KEYS[2], ARGV[3], 1)
  end
  return 0`;

const ship = (redis, [id, [, number]]) => redis.eval(SHIP, 2, ORDERS, SHIPPED, GROUP, id, number);

async function read(redis, name) {
  const options = ['COUNT', BATCH, 'BLOCK', 50, 'STREAMS', ORDERS, '>'];
  const streams = await redis.xreadgroup('GROUP', GROUP, name, ...options);
  return streams === null ? [] : streams[0][1];
}

async function victim() {
  const redis = connect();
  let shipped = 0;
  for (;;) {
    for (const entry of await read(redis, 'victim')) {
      if (shipped === KILL_AFTER) {
        process.send('busy');
        await new Promise(() => setInterval(() => {}, 1000));
      }
      assert.strictEqual(await ship(redis, entry), 1);
      shipped += 1;
    }
  }
}

// Reads new entries and claims idle ones until all are shipped. On a loaded host this may claim an entry that the other
// consumer is still processing; it is counted only once.
async function work(name, claimIdle) {
  const redis = connect();
  const claimed = [];
  while ((await redis.hlen(SHIPPED)) < ENTRIES) {
    for (const entry of await read(redis, name)) await ship(redis, entry);
    for (const entry of await claimIdle(redis, name)) {
      claimed.push(entry[0]);
      await ship(redis, entry);
    }
  }
  return claimed;
}

async function claim(redis, name) {
  const idle = await redis.xpending(ORDERS, GROUP, 'IDLE', IDLE_MS, '-', '+', 5);
  const ids = idle.map(([id]) => id);
  return ids.length === 0 ? [] : redis.xclaim(ORDERS, GROUP, name, IDLE_MS, ...ids);
}

async function autoclaim(redis, name) {
  const [, entries, deleted] = await redis.xautoclaim(ORDERS, GROUP, name, IDLE_MS, '0-0', 'COUNT', 5);
  assert.deepStrictEqual(deleted, []);
  return entries;
}

async function main() {
  const redis = connect();
  await redis.xgroup('CREATE', ORDERS, GROUP, '$', 'MKSTREAM');
  const numbers = Array.from({ length: ENTRIES }, (_, number) => number);
  await Promise.all(numbers.map((number) => redis.xadd(ORDERS, '*', 'number', number)));

  const child = fork(__filename, [port, cluster ?? '', 'victim']);
  const exited = new Promise((resolve) => child.once('exit', (_, signal) => resolve(signal)));
  await Promise.race([
    new Promise((resolve) => child.once('message', resolve)),
    exited.then((signal) => assert.fail(`the victim exited unexpectedly: ${signal}`)),
  ]);
  process.kill(child.pid, 'SIGKILL');
  assert.strictEqual(await exited, 'SIGKILL');
  const pending = await redis.xpending(ORDERS, GROUP, '-', '+', ENTRIES, 'victim');
  assert.strictEqual(pending.length, 3 * BATCH - KILL_AFTER);
  assert(pending.every(([, , , deliveries]) => deliveries === 1));

  const claimed = (await Promise.all([work('claims', claim), work('claims too', autoclaim)])).flat();
  assert(pending.every(([id]) => claimed.includes(id)));
  const shipped = await redis.hgetall(SHIPPED);
  assert.deepStrictEqual(shipped, Object.fromEntries(numbers.map((number) => [number, '1'])));
  assert.deepStrictEqual(await redis.xpending(ORDERS, GROUP), [0, null, null, null]);
  const consumers = await redis.xinfo('CONSUMERS', ORDERS, GROUP);
  assert.deepStrictEqual(consumers.map((consumer) => consumer[3]), [0, 0, 0]);
}

(role === 'victim' ? victim() : main()).then(
  () => {
    console.log('all went well');
    process.exit();
  },
  (error) => {
    console.error(error);
    process.exit(1);
  },
);

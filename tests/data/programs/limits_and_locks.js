// rate-limiter-flexible, redlock, and the streams adapter of socket.io. Argument: the port of a node on the loopback interface.

const assert = require('node:assert');
const { createServer } = require('node:http');
const Redis = require('ioredis');
const { RateLimiterRedis } = require('rate-limiter-flexible');
const { default: Redlock } = require('redlock');
const { Server } = require('socket.io');
const { io } = require('socket.io-client');
const { createAdapter } = require('@socket.io/redis-streams-adapter');

const redis = new Redis(Number(process.argv[2]));

async function limits() {
  const limiter = new RateLimiterRedis({ storeClient: redis, points: 5, duration: 60, keyPrefix: 'limit' });
  const results = await Promise.allSettled(Array.from({ length: 8 }, () => limiter.consume('somebody')));
  const allowed = results.filter((result) => result.status === 'fulfilled');
  assert.strictEqual(allowed.length, 5);
  await limiter.delete('somebody');
  await limiter.consume('somebody', 5);
  await assert.rejects(limiter.consume('somebody'));
}

async function locks() {
  const redlock = new Redlock([redis], { retryCount: 100, retryDelay: 10 });
  let holders = 0;
  let total = 0;
  const enter = () =>
    redlock.using(['resource'], 2000, async () => {
      holders += 1;
      assert.strictEqual(holders, 1, 'the lock must be exclusive');
      await new Promise((resolve) => setTimeout(resolve, 5));
      holders -= 1;
      total += 1;
    });
  await Promise.all(Array.from({ length: 10 }, enter));
  assert.strictEqual(total, 10);
  const lock = await redlock.acquire(['other'], 500);
  const extended = await lock.extend(2000);
  const noRetry = new Redlock([redis], { retryCount: 0 });
  await assert.rejects(noRetry.acquire(['other'], 500));
  await extended.release();
  await (await noRetry.acquire(['other'], 500)).release();
}

async function sockets() {
  const servers = await Promise.all(
    [0, 1].map(async () => {
      const http = createServer();
      const server = new Server(http, { adapter: createAdapter(redis.duplicate()) });
      await new Promise((resolve) => http.listen(0, '127.0.0.1', resolve));
      return { server, port: http.address().port };
    }),
  );
  const clients = servers.map(({ port }) => io(`http://127.0.0.1:${port}`, { transports: ['websocket'] }));
  await Promise.all(clients.map((client) => new Promise((resolve) => client.on('connect', resolve))));
  const received = clients.map((client) => new Promise((resolve) => client.on('news', resolve)));
  // Emit repeatedly: the adapter starts reading only after its first reply from the server.
  const emitTimer = setInterval(() => servers[0].server.emit('news', 'hello'), 50);
  assert.deepStrictEqual(await Promise.all(received), ['hello', 'hello']);
  clearInterval(emitTimer);
  clients.forEach((client) => client.disconnect());
}

limits()
  .then(locks)
  .then(sockets)
  .then(
    () => {
      console.log('all went well');
      process.exit(0);
    },
    (error) => {
      console.error(error);
      process.exit(1);
    },
  );

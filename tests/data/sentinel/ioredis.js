// Adds numbers to a set through ioredis, and prints each acknowledged number. Arguments: the key, the ports of the
// Sentinels on the loopback interface.

const Redis = require('ioredis');
const { setTimeout: sleep } = require('node:timers/promises');

const [key, ...ports] = process.argv.slice(2);
// A frozen host closes no connection.
const timeouts = { socketTimeout: 1000, sentinelCommandTimeout: 1000 };
const redis = new Redis({
  sentinels: ports.map((port) => ({ host: '127.0.0.1', port: Number(port) })),
  name: 'mymaster',
  ...(process.env.CLIENT_DEFAULTS ? {} : timeouts),
});
redis.on('error', () => {});

(async () => {
  for (let number = 0; ; ) {
    try {
      await redis.sadd(key, number);
      console.log(number);
      number += 1;
    } catch (error) {
      console.log('!', String(error));
    }
    await sleep(5);
  }
})();

// Adds numbers to a set through node-redis, and prints each acknowledged number. Arguments: the key, the ports of the
// Sentinels on the loopback interface.

const { createSentinel } = require('redis');
const { setTimeout: sleep } = require('node:timers/promises');

const [key, ...ports] = process.argv.slice(2);
// A frozen host does not close its connections, so both primary and Sentinel connections need timeouts.
const timeouts = { connectTimeout: 1000, socketTimeout: 1000 };
const tuning = {
  // Without a retry limit, a client that queried a Sentinel right after the failure retries the dead primary forever.
  nodeClientOptions: { socket: { ...timeouts, reconnectStrategy: (attempts) => (attempts < 3 ? 50 : false) } },
  // Without pings, the idle subscription times out during each wait for a frozen Sentinel, and version 6 starts over.
  sentinelClientOptions: { socket: timeouts, pingInterval: 250 },
};
const sentinel = createSentinel({
  name: 'mymaster',
  sentinelRootNodes: ports.map((port) => ({ host: '127.0.0.1', port: Number(port) })),
  ...(process.env.CLIENT_DEFAULTS ? {} : tuning),
});
sentinel.on('error', () => {});

(async () => {
  await sentinel.connect();
  for (let number = 0; ; ) {
    try {
      await sentinel.sAdd(key, String(number));
      console.log(number);
      number += 1;
    } catch (error) {
      console.log('!', String(error));
    }
    await sleep(5);
  }
})();

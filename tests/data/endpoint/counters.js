// ioredis and node-redis with their default settings, in an event loop that is often blocked. Takes a port; see
// suites/endpoint/restarts.rs for the output.

const Redis = require('ioredis');
const { createClient } = require('redis');
const { setTimeout: sleep } = require('node:timers/promises');

const url = `redis://127.0.0.1:${process.argv[2]}`;
const clients = { ioredis: new Redis(url), 'node-redis': createClient({ url }) };
// Each failed request reports its own error.
for (const client of Object.values(clients)) client.on('error', () => {});
const blocker = new Int32Array(new SharedArrayBuffer(4));

async function count() {
  await clients['node-redis'].connect();
  for (;;) {
    for (let sent = 0; sent < 8; sent += 1) {
      for (const [key, client] of Object.entries(clients)) {
        client.incr(key).then(
          (value) => console.log(key, value),
          (error) => console.log(key, '!', String(error)),
        );
      }
      Atomics.wait(blocker, 0, 0, 20);
    }
    await sleep(1);
  }
}

void count();

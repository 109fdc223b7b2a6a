// ioredis and BullMQ with their default settings. Takes [DATABASE] PORT; see suites/endpoint/libraries.rs.

const Redis = require('ioredis');
const { Queue, QueueEvents, Worker } = require('bullmq');
const { setTimeout: sleep } = require('node:timers/promises');

const [port, db = 0] = process.argv.slice(2).map(Number).reverse();
const connection = { host: '127.0.0.1', port, db };
const redis = new Redis(connection);
redis.on('error', (error) => console.log('ioredis', String(error)));
redis.on('reconnecting', () => console.log('ioredis reconnects'));

const queue = new Queue('jobs', { connection });
const events = new QueueEvents('jobs', { connection });
const worker = new Worker('jobs', () => redis.incr('jobs'), { connection });
for (const part of [queue, events, worker]) part.on('error', (error) => console.log('bullmq', String(error)));

async function repeat(name, increment) {
  for (let number = 0; ; number += 1) {
    try {
      const value = await increment();
      console.log(name, value === number + 1 ? number : `counted ${value} after ${number}`);
    } catch (error) {
      console.log(name, String(error));
    }
    await sleep(5);
  }
}

void repeat('ioredis', () => redis.incr('ioredis'));
void events
  .waitUntilReady()
  .then(() => repeat('bullmq', async () => (await queue.add('count', {})).waitUntilFinished(events)));

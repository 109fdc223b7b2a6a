// BullMQ: 1,000 jobs for two workers; delayed, repeated and failing ones; a parent that waits for its children. Arguments: the
// port of a node on the loopback interface, and "cluster" for cluster mode.

const assert = require('node:assert');
const Redis = require('ioredis');
const { Queue, Worker, QueueEvents, FlowProducer } = require('bullmq');

const address = { port: Number(process.argv[2]), host: '127.0.0.1' };
const redisOptions = { maxRetriesPerRequest: null };
const connection =
  process.argv[3] === 'cluster'
    ? new Redis.Cluster([address], { redisOptions })
    : new Redis({ ...address, ...redisOptions });
// All keys of a queue belong to one slot.
const options = { connection, prefix: '{queues}' };
const JOBS = 1000;

async function main() {
  const queue = new Queue('jobs', options);
  const events = new QueueEvents('jobs', options);
  await events.waitUntilReady();
  const runs = new Map();
  const work = async (job) => {
    runs.set(job.name, (runs.get(job.name) ?? 0) + 1);
    if (job.name === 'fails twice' && job.attemptsMade < 2) throw new Error('not yet');
    if (job.name === 'fails') throw new Error('never');
    return job.data.n * 2;
  };
  const workers = [0, 1].map(() => new Worker('jobs', work, { ...options, concurrency: 20 }));
  const completed = new Set();
  const allCompleted = new Promise((resolve) => {
    for (const worker of workers) {
      worker.on('completed', (job, result) => {
        if (job.name !== 'plain') return;
        assert.strictEqual(result, job.data.n * 2);
        assert(!completed.has(job.id), 'job completed twice');
        completed.add(job.id);
        if (completed.size === JOBS) resolve();
      });
    }
  });
  await queue.addBulk(Array.from({ length: JOBS }, (_, n) => ({ name: 'plain', data: { n } })));
  await allCompleted;

  const startedAt = Date.now();
  const delayed = await queue.add('delayed', { n: 1 }, { delay: 300 });
  assert.strictEqual(await delayed.waitUntilFinished(events), 2);
  assert(Date.now() - startedAt >= 300, 'delayed job ran early');
  const retryOptions = { attempts: 3, backoff: { type: 'fixed', delay: 50 } };
  const retried = await queue.add('fails twice', { n: 2 }, retryOptions);
  assert.strictEqual(await retried.waitUntilFinished(events), 4);
  assert.strictEqual(runs.get('fails twice'), 3);
  const failing = await queue.add('fails', { n: 3 });
  await assert.rejects(failing.waitUntilFinished(events), /never/);
  assert.strictEqual(await queue.getFailedCount(), 1);

  await queue.upsertJobScheduler('tick', { every: 100 }, { name: 'repeated', data: { n: 0 } });
  while ((runs.get('repeated') ?? 0) < 3) await new Promise((resolve) => setTimeout(resolve, 20));
  await queue.removeJobScheduler('tick');

  const flows = new FlowProducer(options);
  const children = [1, 2, 3].map((n) => ({ name: 'child', queueName: 'jobs', data: { n } }));
  const flow = await flows.add({ name: 'parent', queueName: 'jobs', data: { n: 4 }, children });
  assert.strictEqual(await flow.job.waitUntilFinished(events), 8);
  assert.deepStrictEqual(Object.values(await flow.job.getChildrenValues()).sort(), [2, 4, 6]);

  await Promise.all(workers.map((worker) => worker.close()));
  await queue.obliterate({ force: true });
  await Promise.all([flows.close(), events.close(), queue.close()]);
  await connection.quit();
  console.log('all went well');
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});

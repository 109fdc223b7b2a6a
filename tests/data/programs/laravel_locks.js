// Mimics Laravel's cache locks: SET EX NX, SETNX for locks without a TTL, and scripts that let only the owner release or
// refresh a lock. Arguments: the port of a node on the loopback interface, and "cluster" for cluster mode.

const assert = require('node:assert');
const { randomBytes } = require('node:crypto');
const Redis = require('ioredis');

const address = { port: Number(process.argv[2]), host: '127.0.0.1' };
const redis = process.argv[3] === 'cluster' ? new Redis.Cluster([address]) : new Redis(address);

const IF_OWNED = (command) => `
  if redis.call("get", KEYS[1]) == ARGV[1] then
    return redis.call(${command})
  end
  return 0`;
const RELEASE = IF_OWNED('"del", KEYS[1]');
const REFRESH = IF_OWNED('"expire", KEYS[1], ARGV[2]');

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

class Lock {
  constructor(name, seconds, owner = randomBytes(8).toString('hex')) {
    this.key = `laravel-database-laravel-cache-${name}`;
    this.seconds = seconds;
    this.owner = owner;
  }

  async acquire() {
    if (this.seconds === 0) return (await redis.setnx(this.key, this.owner)) === 1;
    return (await redis.set(this.key, this.owner, 'EX', this.seconds, 'NX')) === 'OK';
  }

  async release() {
    return (await redis.eval(RELEASE, 1, this.key, this.owner)) === 1;
  }

  async refresh(seconds = this.seconds) {
    return (await redis.eval(REFRESH, 1, this.key, this.owner, seconds)) === 1;
  }

  async block(seconds) {
    const deadline = Date.now() + 1000 * seconds;
    while (!(await this.acquire())) {
      if (Date.now() >= deadline) throw new Error('lock timeout');
      await sleep(5);
    }
  }
}

async function ownership() {
  const [mine, other] = [new Lock('report', 60), new Lock('report', 60)];
  assert(await mine.acquire());
  assert(!(await other.acquire()), 'a held lock cannot be acquired');
  assert(!(await mine.acquire()), 'the lock is not reentrant');
  await assert.rejects(other.block(0.05), /lock timeout/);
  assert(!(await other.release()), 'only the owner can release the lock');
  assert(!(await other.refresh(1000)));
  assert((await redis.ttl(mine.key)) <= 60);
  assert(await mine.refresh(1000));
  assert((await redis.ttl(mine.key)) > 60);
  // A queued job releases the lock that the request acquired, using the same owner token.
  assert(await new Lock('report', 60, mine.owner).release());
  assert(!(await mine.release()), 'a lock can be released only once');
  assert(await other.acquire());
  await redis.del(other.key);
  assert(await mine.acquire(), 'a force-released lock can be acquired');
}

async function expiry() {
  const [short, next] = [new Lock('short', 1), new Lock('short', 10)];
  assert(await short.acquire());
  await next.block(30);
  assert(!(await short.release()), 'an expired owner cannot release the lock');
  assert.strictEqual(await redis.get(next.key), next.owner);

  const endless = new Lock('endless', 0);
  assert(await endless.acquire());
  assert(!(await new Lock('endless', 0).acquire()));
  assert.strictEqual(await redis.ttl(endless.key), -1);
  assert(await endless.release());
}

// The critical section is a non-atomic increment, which loses updates unless the lock is exclusive.
async function contention() {
  const CLIENTS = 20;
  const ROUNDS = 10;
  let holders = 0;
  const enter = async () => {
    for (let round = 0; round < ROUNDS; round += 1) {
      const lock = new Lock('counter', 60);
      await lock.block(60);
      holders += 1;
      assert.strictEqual(holders, 1, 'the lock must be exclusive');
      const count = Number(await redis.get('count'));
      await redis.set('count', count + 1);
      holders -= 1;
      assert(await lock.release());
    }
  };
  await Promise.all(Array.from({ length: CLIENTS }, enter));
  assert.strictEqual(Number(await redis.get('count')), CLIENTS * ROUNDS);
}

Promise.all([ownership(), expiry(), contention()]).then(
  () => {
    console.log('all went well');
    process.exit();
  },
  (error) => {
    console.error(error);
    process.exit(1);
  },
);

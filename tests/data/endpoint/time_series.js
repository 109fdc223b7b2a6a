// Uses the time series API of node-redis in RESP2 and RESP3, and counts its rounds. The argument is the port.

const { deepEqual } = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { createClient } = require("redis");

async function main() {
  const socket = { host: "127.0.0.1", port: Number(process.argv[2]) };
  const clients = await Promise.all([2, 3].map((RESP) => createClient({ RESP, socket }).connect()));
  await clients[0].ts.create("js:raw", { RETENTION: 1000, LABELS: { by: "js" } });
  await clients[0].ts.create("js:sums");
  await clients[0].ts.createRule("js:raw", "js:sums", "SUM", 10);
  for (let number = 0; ; number += 1) {
    const { ts } = clients[number % 2];
    const timestamp = 10 * number + 10;
    const sample = { timestamp, value: 2.5 };
    deepEqual(await ts.add("js:raw", timestamp, 0.5), timestamp);
    deepEqual(await ts.incrBy("js:raw", 2, { TIMESTAMP: timestamp }), timestamp);
    deepEqual(await ts.range("js:raw", timestamp, "+"), [sample]);
    deepEqual(await ts.get("js:sums", { LATEST: true }), sample);
    deepEqual((await clients[0].ts.info("js:sums")).totalSamples, number);
    deepEqual(await ts.queryIndex("by=js"), ["js:raw"]);
    deepEqual((await ts.mGet("by=js"))["js:raw"].sample, sample);
    deepEqual((await ts.mRevRangeWithLabels("-", "+", "by=js", { COUNT: 1 }))["js:raw"].samples, [sample]);
    console.log(`node-redis-ts ${number}`);
    await sleep(10);
  }
}

main().catch((error) => console.log(error));

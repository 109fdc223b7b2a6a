// Uses the JSON and probabilistic APIs of node-redis, in RESP2 and RESP3. The argument is the server's port.

const { deepEqual } = require("node:assert/strict");
const { createClient } = require("redis");

async function check(RESP) {
  const client = await createClient({ RESP, socket: { host: "127.0.0.1", port: Number(process.argv[2]) } }).connect();
  const { bf, cf, cms, topK, tDigest, json } = client;
  await client.flushAll();
  deepEqual((await client.moduleList()).map((module) => module.name), ["ReJSON", "bf", "vectorset", "search", "timeseries"]);

  await bf.reserve("bloom", 0.01, 2, { EXPANSION: 4 });
  deepEqual(await bf.mAdd("bloom", ["a", "b", "c", "a"]), [true, true, true, false]);
  deepEqual((await bf.info("bloom")).Capacity, 10);

  deepEqual(await cf.insert("cuckoo", ["a", "a"], { CAPACITY: 1000 }), [true, true]);
  deepEqual([await cf.del("cuckoo", "a"), await cf.count("cuckoo", "a")], [true, 1]);

  await cms.initByDim("counts", 100, 5);
  deepEqual(await cms.incrBy("counts", { item: "a", incrementBy: 5 }), [5]);
  deepEqual((await cms.info("counts")).count, 5);

  await topK.reserve("top", 1);
  deepEqual(await topK.add("top", ["a", "b", "b"]), [null, "a", null]);
  deepEqual(await topK.listWithCount("top"), [{ item: "b", count: 2 }]);

  await tDigest.create("digest");
  deepEqual(await tDigest.min("digest"), NaN);
  await tDigest.add("digest", [1, 2, 3]);
  deepEqual(await tDigest.byRank("digest", [0, 2, 3]), [1, 3, Infinity]);

  await json.set("doc", "$", { name: "Zoë", tags: ["a"] });
  deepEqual(await json.arrAppend("doc", "$.tags", "b"), [2]);
  await json.merge("doc", "$", { visits: 1 });
  deepEqual(await json.get("doc"), { name: "Zoë", tags: ["a", "b"], visits: 1 });
  deepEqual(await json.get("doc", { path: "$.tags[-1]" }), ["b"]);
  deepEqual(await json.del("doc"), 1);
  await client.close();
}

check(2).then(() => check(3)).then(() => console.log("all went well"));

// ioredis.js NAME PORT KEYS: a cluster writer with default settings; see src/scaling/libraries.rs.
const { Cluster } = require("ioredis");
const { setTimeout } = require("timers/promises");

async function main(name, port, keys) {
  const client = new Cluster([{ host: "127.0.0.1", port: Number(port) }]);
  for (let number = 0; ; number++) {
    try {
      console.log(String(await client.append(`${name}:${number % keys}`, `${number},`)));
    } catch (error) {
      console.log(JSON.stringify(String(error)));
    }
    await setTimeout(2);
  }
}

main(...process.argv.slice(2));

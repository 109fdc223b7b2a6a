// Tests TLS through ioredis. Arguments: the port, then the paths of the CA certificate, the
// client's certificate and its key.

const fs = require("fs");
const Redis = require("ioredis");

const [port, ca, cert, key] = process.argv.slice(2);
const read = (file) => fs.readFileSync(file);

async function main() {
  const tls = { ca: read(ca), cert: read(cert), key: read(key) };
  const redis = new Redis({ host: "localhost", port: Number(port), tls });
  const long = "x".repeat(1_000_000);
  await redis.set("k", long);
  if ((await redis.get("k")) !== long) throw new Error("GET returned the wrong value");
  const counts = await Promise.all(Array.from({ length: 1000 }, () => redis.incr("n")));
  if (counts[999] !== 1000) throw new Error(`counted ${counts[999]}`);
  await redis.quit();
  console.log("all went well");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});

// See ../run for the protocol.
const { once } = require('node:events');

exports.mode = process.env.MODE;
exports.nodes = process.env.ADDRESSES.split(',').map((address) => {
  const [host, port] = address.split(':');
  return { host, port: Number(port) };
});

/** Ends the first half, and resolves to the address of a primary after the failover. */
exports.failover = async () => {
  console.log('written');
  return String(await once(process.stdin, 'data')).trim();
};

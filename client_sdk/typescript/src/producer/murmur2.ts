/** MurmurHash2 with the seed of Kafka's Java client. */

const SEED = 0x9747b28c;
const M = 0x5bd1e995;

/** Returns an unsigned 32-bit number. */
export function murmur2(data: Buffer): number {
  const rest = data.length % 4;
  const whole = data.length - rest;
  let hash = SEED ^ data.length;
  for (let start = 0; start < whole; start += 4) {
    const word = Math.imul(data.readInt32LE(start), M);
    hash = Math.imul(hash, M) ^ Math.imul(word ^ (word >>> 24), M);
  }
  if (rest) hash = Math.imul(hash ^ data.readUIntLE(whole, rest), M);
  hash = Math.imul(hash ^ (hash >>> 13), M);
  return (hash ^ (hash >>> 15)) >>> 0;
}

// The vector stores, chat history and cache of LangChain.js.
const { deepEqual, equal, ok } = require('node:assert/strict');
const { Embeddings } = require('@langchain/core/embeddings');
const {
  Custom, FluentRedisVectorStore, Geo, Num, RedisCache, RedisChatMessageHistory, RedisVectorStore, Tag, Text, Timestamp,
} = require('@langchain/redis');
const { createClient } = require('redis4');
const { failover } = require('./common.cjs');

/** Counts a few words, so that the distances are known and no model is needed. */
class WordCounts extends Embeddings {
  async embedQuery(text) {
    return ['river', 'boat', 'fish', 'bread'].map((word) => text.split(word).length - 1);
  }

  embedDocuments(texts) {
    return Promise.all(texts.map((text) => this.embedQuery(text)));
  }
}

// In the order of their distance from "river".
const documents = [
  ['A wide river', 'nature', 'Running water'],
  ['A boat on the river', 'day-trip', 'Rowing at dawn'],
  ['We fish from a boat on the river', 'day-trip', 'Still water'],
  ['Fresh bread', 'food', 'Morning bakery'],
].map(([pageContent, topic, title], rank) => ({
  pageContent,
  metadata: { topic, title, rank, place: [rank, 50], published: Date.UTC(2020, rank) / 1000 },
}));
const ranks = (found) => found.map((document) => document.metadata.rank);

function components(redisClient) {
  const embeddings = new WordCounts({});
  const types = { topic: 'tag', title: 'text', rank: 'numeric', place: 'geo', published: 'numeric' };
  return {
    plain: new RedisVectorStore(embeddings, { redisClient, indexName: 'js-plain' }),
    custom: new RedisVectorStore(embeddings, {
      redisClient,
      indexName: 'js-custom',
      indexOptions: { ALGORITHM: 'FLAT', DISTANCE_METRIC: 'L2' },
      customSchema: { topic: { type: 'TAG', required: true }, rank: { type: 'NUMERIC', SORTABLE: true } },
      ttl: 3600,
    }),
    fluent: new FluentRedisVectorStore(embeddings, {
      redisClient,
      indexName: 'js-fluent',
      customSchema: Object.entries(types).map(([name, type]) => ({ name, type })),
    }),
    history: new RedisChatMessageHistory({ client: redisClient, sessionId: 'js-chat', sessionTTL: 3600 }),
    cache: new RedisCache(redisClient),
  };
}

async function write({ plain, custom, fluent, history, cache }) {
  await plain.addDocuments(documents.slice(0, 2));
  await custom.addDocuments(documents);
  await fluent.addDocuments(documents);
  await history.addUserMessage('Is it deep?');
  await history.addAIMessage('In spring.');
  await cache.update('Is it deep?', 'model', [{ text: 'In spring.' }]);
}

async function readPlain(store) {
  // New keys are numbered from FT.INFO's num_docs, so a count that is too low would overwrite documents.
  await store.addDocuments(documents.slice(2));
  const scored = await store.similaritySearchWithScore('river', 10);
  deepEqual(scored.map(([{ pageContent, metadata }]) => ({ pageContent, metadata })), documents);
  for (const [rank, cosine] of [1, 1 / Math.sqrt(2), 1 / Math.sqrt(3), 0].entries()) {
    const [, distance] = scored[rank];
    ok(Math.abs(1 - cosine - distance) < 1e-5, `document ${rank} has the distance ${distance}`);
  }
  deepEqual(ranks(await store.asRetriever({ k: 2 }).invoke('boat')), [1, 2]);
  // The metadata is indexed as JSON text with escaped quotes, which become part of the adjacent words.
  deepEqual(ranks(await store.similaritySearch('river', 4, ['dawn"', 'bakery"'])), [1, 3]);
  deepEqual(ranks(await store.similaritySearch('river', 4, 'water*')), [0, 2]);
  await store.delete({ ids: ['0'] });
  deepEqual(ranks(await store.similaritySearch('river', 1)), [1]);
  await store.delete({ deleteAll: true });
  equal(await store.checkIndexExists(), false);
  equal(await store.redisClient.exists('doc:js-plain:1'), 0);
}

// Filters on a custom schema are left out: the library does not escape the dot in `@metadata.topic`, which Redis refuses.
async function readCustom(store) {
  const found = await store.similaritySearchVectorWithScoreAndMetadata(await store.embeddings.embedQuery('river'), 2);
  deepEqual(found.map(([document, distance]) => [document.metadata.topic, distance]), [['nature', 0], ['day-trip', 1]]);
  ok(await store.dropIndex(true));
}

async function readFluent(store) {
  equal(await store.checkIndexState(), 'default');
  for (const [filter, expected] of [
    [Tag('topic').eq('day-trip'), [1, 2]],
    [Tag('topic').eq(['nature', 'food']), [0, 3]],
    [Tag('topic').ne('nature').and(Tag('topic').ne('food')), [1, 2]],
    [Tag('topic').eq('day-trip').and(Num('rank').between(2, 3)), [2]],
    [Num('rank').lt(1).or(Num('rank').gte(3)), [0, 3]],
    [Num('rank').ne(1), [0, 2, 3]],
    [Text('title').eq('still water'), [2]],
    [Text('title').match('water running'), [0]],
    [Text('title').wildcard('bak*'), [3]],
    [Text('title').fuzzy('watter'), [0, 2]],
    [Geo('place').within(0, 50, 100, 'km'), [0, 1]],
    [Geo('place').outside(0, 50, 100, 'km'), [2, 3]],
    [Timestamp('published').gt(new Date('2020-02-01')), [2, 3]],
    [Custom('(@content:boat -@title:water)'), [1]],
  ]) {
    const found = ranks(await store.similaritySearch('river', 4, filter));
    deepEqual(found, expected, `${filter} found [${found}]`);
  }
  await store.delete({ deleteAll: true });
  equal(await store.checkIndexState(), 'none');
}

async function read({ plain, custom, fluent, history, cache }) {
  await readPlain(plain);
  await readCustom(custom);
  await readFluent(fluent);
  deepEqual((await history.getMessages()).map((message) => message.content), ['Is it deep?', 'In spring.']);
  await history.clear();
  deepEqual(await cache.lookup('Is it deep?', 'model'), [{ text: 'In spring.' }]);
}

// The library needs node-redis 4, which has no Sentinel client, so each half has its own connection.
async function withComponents(primary, half) {
  const client = await createClient({ url: `redis://${primary}` }).connect();
  await half(components(client));
  await client.disconnect();
}

async function main() {
  await withComponents(process.env.PRIMARY, write);
  await withComponents(await failover(), read);
}

main();

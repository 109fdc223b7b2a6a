apiVersion: v2
name: almandine
description: A Redis-compatible server with automatic failover, as a standalone node, a replication group or a cluster
type: application
version: 0.11.0
appVersion: 0.11.0
kubeVersion: ">=1.30.0-0"
keywords: [redis, valkey, database, cache]

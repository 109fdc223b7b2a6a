package main

import (
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
)

type goRedis struct{ redis.UniversalClient }

func newGoRedisClient(servers deployment) redis.UniversalClient {
	switch servers.mode {
	case "group":
		options := &redis.FailoverOptions{MasterName: groupName, SentinelAddrs: servers.addresses}
		if tuned {
			// A frozen host does not close its connections. go-redis abandons a Sentinel after two calls, each retried
			// MaxRetries times. All attempts must fit in DialTimeout (five seconds), or it queries that Sentinel forever.
			options.ReadTimeout = 500 * time.Millisecond
			options.MaxRetries = 1
		}
		return redis.NewFailoverClient(options)
	case "cluster":
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: servers.addresses})
	}
	return redis.NewClient(&redis.Options{Addr: servers.addresses[0]})
}

func (c goRedis) add(number string) error {
	return c.SAdd(ctx, tag+"go-redis", number).Err()
}

func (c goRedis) check(id string) {
	key := tag + id
	transaction := func(tx *redis.Tx) error {
		pipeline := tx.TxPipeline()
		pipeline.IncrBy(ctx, key, 42)
		_, err := pipeline.Exec(ctx)
		return err
	}
	expect(nil, c.Watch(ctx, transaction, key))
	script := redis.NewScript("return redis.call('GET', KEYS[1]) -- " + id)
	expect("42", must(script.Run(ctx, c, []string{key}).Text()))

	subscriber := c.SSubscribe(ctx, key)
	defer subscriber.Close()
	must(subscriber.ReceiveTimeout(ctx, 10*time.Second))
	must(c.SPublish(ctx, key, id).Result())
	expect(id, must(subscriber.ReceiveTimeout(ctx, 10*time.Second)).(*redis.Message).Payload)

	c.checkJSON(key + ":json")
	c.checkProbabilisticTypes(key)
}

func (c goRedis) checkJSON(key string) {
	must(c.JSONSet(ctx, key, "$", map[string]any{"count": 1, "tags": []string{"a"}}).Result())
	expect("[2.5]", must(c.JSONNumIncrBy(ctx, key, "$.count", 1.5).Result()))
	expect([]int64{2}, must(c.JSONArrAppend(ctx, key, "$.tags", `"b"`).Result()))
	must(c.JSONMerge(ctx, key, "$", `{"count":null}`).Result())
	expect(`[{"tags":["a","b"]}]`, must(c.JSONGet(ctx, key, "$").Result()))
}

func (c goRedis) checkProbabilisticTypes(prefix string) {
	bloom := prefix + ":bloom"
	expect([]bool{true, false}, must(c.BFMAdd(ctx, bloom, "a", "a").Result()))
	expect(1, must(c.BFInfo(ctx, bloom).Result()).ItemsInserted)

	cuckoo := prefix + ":cuckoo"
	expect(true, must(c.CFAdd(ctx, cuckoo, "a").Result()))
	expect(1, must(c.CFInfo(ctx, cuckoo).Result()).NumItemsInserted)

	sketch := prefix + ":sketch"
	must(c.CMSInitByDim(ctx, sketch, 100, 4).Result())
	expect([]int64{3}, must(c.CMSIncrBy(ctx, sketch, "a", 3).Result()))

	top := prefix + ":top"
	must(c.TopKReserve(ctx, top, 1).Result())
	must(c.TopKAdd(ctx, top, "a", "a").Result())
	expect(map[string]int64{"a": 2}, must(c.TopKListWithCount(ctx, top).Result()))

	digest := prefix + ":digest"
	must(c.TDigestCreate(ctx, digest).Result())
	must(c.TDigestAdd(ctx, digest, 1, 2, 3).Result())
	expect([]float64{1, 3}, must(c.TDigestQuantile(ctx, digest, 0, 1).Result()))
}

// appendForever writes to a cluster with default settings.
func appendForever(name, port string, keys int) {
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:" + port}})
	for number := 0; ; number++ {
		key := fmt.Sprintf("%s:%d", name, number%keys)
		length, err := client.Append(ctx, key, fmt.Sprintf("%d,", number)).Result()
		if err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println(length)
		}
		time.Sleep(2 * time.Millisecond)
	}
}

// countForever increments a key with the default settings.
func countForever(port string) {
	client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + port})
	for ; ; time.Sleep(5 * time.Millisecond) {
		if value, err := client.Incr(ctx, "go-redis").Result(); err != nil {
			fmt.Printf("go-redis ! %q\n", err)
		} else {
			fmt.Println("go-redis", value)
		}
	}
}

// A tokenFile gives the listener of each connection every new token in a file.
type tokenFile string

func (path tokenFile) Subscribe(listener auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	read := func() string { return string(must(os.ReadFile(string(path)))) }
	first := read()
	go func() {
		for last := first; ; time.Sleep(50 * time.Millisecond) {
			if token := read(); token != last {
				last = token
				listener.OnNext(auth.NewBasicCredentials("app", token))
			}
		}
	}()
	return auth.NewBasicCredentials("app", first), func() error { return nil }, nil
}

// countWithTokens panics if a request fails, or if its first connection closes.
func countWithTokens(path, port string) {
	// The library renews only the connections that it uses, and by default it may never return to the first.
	client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + port, StreamingCredentialsProvider: tokenFile(path), PoolFIFO: true})
	first := must(client.ClientID(ctx).Result())
	for ; ; time.Sleep(20 * time.Millisecond) {
		fmt.Println("go-redis", must(client.Incr(ctx, "go-redis").Result())-1)
		expect(false, must(client.Do(ctx, "CLIENT", "LIST", "ID", first).Text()) == "")
	}
}

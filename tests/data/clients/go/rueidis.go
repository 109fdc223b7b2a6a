package main

import (
	"time"

	"github.com/redis/rueidis"
)

type rueidisLibrary struct{ rueidis.Client }

func newRueidis(servers deployment) (library, error) {
	options := rueidis.ClientOption{InitAddress: servers.addresses}
	if servers.mode == "group" {
		options.Sentinel.MasterSet = groupName
	}
	client, err := rueidis.NewClient(options)
	return rueidisLibrary{client}, err
}

func (c rueidisLibrary) add(number string) error {
	return c.Do(ctx, c.B().Sadd().Key(tag+"rueidis").Member(number).Build()).Error()
}

func (c rueidisLibrary) check(id string) {
	// The key stays cached between checks, so a fault that drops its invalidation fails the next one.
	const key = tag + "cached"
	for _, value := range []string{id + ":old", id + ":new"} {
		expect(nil, c.Do(ctx, c.B().Set().Key(key).Value(value).Build()).Error())
		await(func() bool {
			reply := c.DoCache(ctx, c.B().Get().Key(key).Cache(), time.Hour)
			return must(reply.ToString()) == value && reply.IsCacheHit()
		})
	}

	values := map[string]string{id + ":a": "1", id + ":b": "2"}
	for _, err := range rueidis.MSet(c.Client, ctx, values) {
		expect(nil, err)
	}
	replies := must(rueidis.MGetCache(c.Client, ctx, time.Hour, []string{id + ":a", id + ":b"}))
	for key, value := range values {
		reply := replies[key]
		expect(value, must(reply.ToString()))
	}
}

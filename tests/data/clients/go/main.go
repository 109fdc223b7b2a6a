// Adds numbers to a set through go-redis, and prints each acknowledged number. Arguments: the key, the ports of the
// Sentinels on the loopback interface.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

func main() {
	key, ports := os.Args[1], os.Args[2:]
	sentinels := make([]string, len(ports))
	for i, port := range ports {
		sentinels[i] = "127.0.0.1:" + port
	}
	logging.Disable()
	options := &redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: sentinels}
	if os.Getenv("CLIENT_DEFAULTS") == "" {
		// A frozen host does not close its connections. go-redis abandons a Sentinel after two calls, each retried MaxRetries times.
		// All attempts must fit in DialTimeout (five seconds), or it queries the same Sentinel forever.
		options.ReadTimeout = 500 * time.Millisecond
		options.MaxRetries = 1
	}
	primary := redis.NewFailoverClient(options)
	for number := 0; ; time.Sleep(5 * time.Millisecond) {
		if err := primary.SAdd(context.Background(), key, number).Err(); err != nil {
			fmt.Println("!", err)
			continue
		}
		fmt.Println(number)
		number++
	}
}

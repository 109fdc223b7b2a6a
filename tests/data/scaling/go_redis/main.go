// writer NAME PORT KEYS: a cluster writer with default settings; see src/scaling/libraries.rs.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	name, port := os.Args[1], os.Args[2]
	keys, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:" + port}})
	for number := 0; ; number++ {
		key := fmt.Sprintf("%s:%d", name, number%keys)
		length, err := client.Append(context.Background(), key, fmt.Sprintf("%d,", number)).Result()
		if err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println(length)
		}
		time.Sleep(2 * time.Millisecond)
	}
}

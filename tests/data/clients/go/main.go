// Runs the Go client libraries.
//
//	go-clients LIBRARY,... MODE PORT...   see src/clients/programs.rs
//	go-clients append NAME PORT KEYS      see src/scaling/libraries.rs
//	go-clients count PORT                 see suites/endpoint/restarts.rs
//	go-clients tokens FILE PORT           see suites/security/token_clients.rs
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9/logging"
)

const (
	groupName = "mymaster"
	// tag selects the slot that fails over and migrates.
	tag = "{writes}"
)

var (
	ctx = context.Background()
	// tuned applies the settings that docs/reference/clients.md recommends.
	tuned = os.Getenv("CLIENT_DEFAULTS") == ""
	// connected maps names to libraries.
	connected sync.Map
)

// A library is a client that stays open through all faults.
type library interface {
	// add stores a number. Repeating the call has no further effect.
	add(number string) error
	// check exercises the main features on new keys that contain id, and panics if one fails.
	check(id string)
}

// A deployment describes the servers under test. The addresses of a group are its Sentinel ports.
type deployment struct {
	mode      string
	addresses []string
}

func main() {
	logging.Disable()
	if os.Args[1] == "append" {
		appendForever(os.Args[2], os.Args[3], must(strconv.Atoi(os.Args[4])))
	}
	if os.Args[1] == "count" {
		countForever(os.Args[2])
	}
	if os.Args[1] == "tokens" {
		countWithTokens(os.Args[2], os.Args[3])
	}
	servers := deployment{mode: os.Args[2]}
	for _, port := range os.Args[3:] {
		servers.addresses = append(servers.addresses, "127.0.0.1:"+port)
	}
	for name := range strings.SplitSeq(os.Args[1], ",") {
		go write(name, servers)
	}
	for requests := bufio.NewScanner(os.Stdin); requests.Scan(); {
		go check(requests.Text())
	}
}

func connect(name string, servers deployment) (library, error) {
	switch name {
	case "go-redis":
		return goRedis{newGoRedisClient(servers)}, nil
	case "rueidis":
		return newRueidis(servers)
	case "asynq":
		return newAsynq(servers)
	}
	panic("unknown library " + name)
}

func write(name string, servers deployment) {
	client, err := connect(name, servers)
	for ; err != nil; client, err = connect(name, servers) {
		fmt.Printf("%s ! %q\n", name, err)
		time.Sleep(100 * time.Millisecond)
	}
	connected.Store(name, client)
	for number := 0; ; time.Sleep(10 * time.Millisecond) {
		if err := client.add(strconv.Itoa(number)); err != nil {
			fmt.Printf("%s ! %q\n", name, err)
			continue
		}
		fmt.Println(name, number)
		number++
	}
}

func check(name string) {
	defer func() {
		if failure := recover(); failure != nil {
			fmt.Printf("%s failed %q\n", name, failure)
		}
	}()
	client, _ := connected.Load(name)
	client.(library).check(rand.Text())
	fmt.Println(name, "passed")
}

// fail panics with the position at which must, expect or await was called.
func fail(reason string) {
	_, file, line, _ := runtime.Caller(2)
	panic(fmt.Sprintf("%s:%d: %s", file, line, reason))
}

func must[T any](value T, err error) T {
	if err != nil {
		fail(err.Error())
	}
	return value
}

func expect[T any](expected, actual T) {
	if !reflect.DeepEqual(expected, actual) {
		fail(fmt.Sprintf("expected %v, got %v", expected, actual))
	}
}

func await(condition func() bool) {
	for polls := 0; !condition(); polls++ {
		if polls == 500 {
			fail("timed out")
		}
		time.Sleep(20 * time.Millisecond)
	}
}

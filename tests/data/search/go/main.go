// The search API of go-redis. The argument is the protocol version. See ../run for the environment.
package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"
)

var (
	ctx   = context.Background()
	index = "go" + os.Args[1]
	alias = index + "-alias"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func expect(expected string, values ...any) {
	if actual := strings.TrimSpace(fmt.Sprintln(values...)); actual != expected {
		panic(fmt.Sprintf("got %q, expected %q", actual, expected))
	}
}

func key(n int) string { return fmt.Sprintf("%s:%d", index, n) }

func point(x int) []byte {
	return must(binary.Append(nil, binary.LittleEndian, []float32{float32(x), 0}))
}

func write(client redis.UniversalClient) {
	vector := &redis.FTVectorArgs{HNSWOptions: &redis.FTHNSWOptions{Type: "FLOAT32", Dim: 2, DistanceMetric: "L2"}}
	must(client.FTCreate(ctx, index, &redis.FTCreateOptions{Prefix: []any{index + ":"}},
		&redis.FieldSchema{FieldName: "title", FieldType: redis.SearchFieldTypeText},
		&redis.FieldSchema{FieldName: "price", FieldType: redis.SearchFieldTypeNumeric},
		&redis.FieldSchema{FieldName: "vector", FieldType: redis.SearchFieldTypeVector, VectorArgs: vector},
	).Result())
	for n, title := range []string{"running shoes", "walking shoes", "wool hat", "rain coat"} {
		color := []string{"red", "blue"}[n%2]
		must(client.HSet(ctx, key(n), "title", title, "price", n, "color", color, "vector", point(n)).Result())
	}
	must(client.FTAlter(ctx, index, false, []any{"color", "TAG"}).Result())
	must(client.FTAliasAdd(ctx, index, alias).Result())
}

func read(client redis.UniversalClient) {
	found := must(client.FTSearch(ctx, alias, "shoe @color:{blue}").Result())
	expect("1 walking shoes", found.Total, found.Docs[0].Fields["title"])
	info := must(client.FTInfo(ctx, index).Result())
	expect("4 4 2", info.NumDocs, len(info.Attributes), info.Attributes[2].Dim)
	found = must(client.FTSearchWithArgs(ctx, index, "*=>[KNN 2 @vector $v AS d]", &redis.FTSearchOptions{
		Params: map[string]any{"v": point(3)},
		SortBy: []redis.FTSearchSortBy{{FieldName: "d", Asc: true}},
	}).Result())
	expect("2 rain coat 1", found.Total, found.Docs[0].Fields["title"], found.Docs[1].Fields["d"])

	sum := redis.FTAggregateReducer{Reducer: redis.SearchSum, Args: []any{"@price"}, As: "sum"}
	sums := must(client.FTAggregateWithArgs(ctx, index, "*", &redis.FTAggregateOptions{
		GroupBy: []redis.FTAggregateGroupBy{{Fields: []any{"@color"}, Reduce: []redis.FTAggregateReducer{sum}}},
		SortBy:  []redis.FTAggregateSortBy{{FieldName: "@sum"}},
	}).Result())
	expect("[{map[color:red sum:2]} {map[color:blue sum:4]}]", sums.Rows)

	// FTAggregateWithArgs and FTCursorRead cannot parse the pair of rows and cursor, from Redis either.
	page := must(client.Do(ctx, "FT.AGGREGATE", index, "*", "LOAD", 1, "@title", "SORTBY", 1, "@price",
		"WITHCURSOR", "COUNT", 1).Slice())
	page = must(client.Do(ctx, "FT.CURSOR", "READ", index, page[1]).Slice())
	expect("true", strings.Contains(fmt.Sprint(page[0]), "walking shoes"))
	must(client.FTCursorDel(ctx, index, int(page[1].(int64))).Result())

	hybrid := must(client.FTHybrid(ctx, index, "hat", "vector", &redis.VectorFP32{Val: point(3)}).Result())
	expect(key(2)+" "+key(3), hybrid.Results[0]["__key"], hybrid.Results[1]["__key"])

	expect("true", strings.Contains(must(client.FTExplain(ctx, index, "wool hat").Result()), "INTERSECT"))
	expect("[blue red]", slices.Sorted(slices.Values(must(client.FTTagVals(ctx, index, "color").Result()))))
	must(client.FTAliasUpdate(ctx, index, alias).Result())
	must(client.FTAliasDel(ctx, alias).Result())
	must(client.FTDropIndexWithArgs(ctx, index, &redis.FTDropIndexOptions{DeleteDocs: true}).Result())
	for n := range 4 {
		expect("0", must(client.Exists(ctx, key(n)).Result()))
	}
}

func main() {
	options := redis.UniversalOptions{
		Addrs:    strings.Split(os.Getenv("ADDRESSES"), ","),
		Protocol: must(strconv.Atoi(os.Args[1])),
	}
	if os.Getenv("MODE") == "group" {
		options.MasterName = "mymaster"
	}
	client := redis.NewUniversalClient(&options)
	write(client)
	fmt.Println("written")
	must(fmt.Scanln(new(string)))
	read(client)
}

// etcd with its default settings, to be measured beside our masters.
//
//	etcd server N FIRST_PORT DIR          one of three servers, N from 0 to 2
//	etcd load FIRST_PORT CLIENTS SECONDS  puts new keys at the leader; prints their rate and the p99 in milliseconds
//
// Driven by benches/etcd.sh.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net/url"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
)

func main() {
	number := func(at int) int { return must(strconv.Atoi(os.Args[at])) }
	switch {
	case len(os.Args) == 5 && os.Args[1] == "server":
		serve(number(2), number(3), os.Args[4])
	case len(os.Args) == 5 && os.Args[1] == "load":
		load(leader(number(2)), number(3), time.Duration(number(4))*time.Second)
	default:
		log.Fatal("usage: etcd server N FIRST_PORT DIR | load FIRST_PORT CLIENTS SECONDS")
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func address(port int) string { return fmt.Sprintf("http://127.0.0.1:%d", port) }

func serve(n, port int, dir string) {
	config := embed.NewConfig()
	config.Name, config.Dir, config.LogLevel = strconv.Itoa(n), dir, "error"
	config.ListenClientUrls = []url.URL{*must(url.Parse(address(port + n)))}
	config.ListenPeerUrls = []url.URL{*must(url.Parse(address(port + 10 + n)))}
	config.AdvertiseClientUrls, config.AdvertisePeerUrls = config.ListenClientUrls, config.ListenPeerUrls
	config.InitialCluster = fmt.Sprintf("0=%s,1=%s,2=%s", address(port+10), address(port+11), address(port+12))
	log.Fatal(<-must(embed.StartEtcd(config)).Err())
}

func leader(port int) *clientv3.Client {
	limit, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for n := 0; ; n = (n + 1) % 3 {
		client := must(clientv3.New(clientv3.Config{Endpoints: []string{address(port + n)}}))
		if status := must(client.Status(limit, address(port+n))); status.Leader == status.Header.MemberId {
			return client
		}
		client.Close()
	}
}

func load(client *clientv3.Client, clients int, length time.Duration) {
	limit, cancel := context.WithTimeout(context.Background(), length+time.Minute)
	defer cancel()
	var running sync.WaitGroup
	times, began := make([][]time.Duration, clients), time.Now()
	for n := range clients {
		running.Go(func() {
			for time.Since(began) < length {
				key, start := rand.Text(), time.Now()
				must(client.Put(limit, key, key+key))
				times[n] = append(times[n], time.Since(start))
			}
		})
	}
	running.Wait()
	took, all := time.Since(began), slices.Concat(times...)
	slices.Sort(all)
	fmt.Printf("%.0f %.1f\n", float64(len(all))/took.Seconds(), all[len(all)*99/100].Seconds()*1000)
}

// etcd with its default settings, to be measured beside our masters.
//
//	etcd server N FIRST_PORT DIR          one of three servers, N from 0 to 2
//	etcd load FIRST_PORT CLIENTS SECONDS  puts new keys at the leader; prints their rate and the p99 in milliseconds
//	etcd leader FIRST_PORT                prints the leader's N
//	etcd put PORT                         puts a key at one server, again and again until it is acknowledged
//
// Driven by benches/etcd.sh and benches/kills.sh.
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
		load(connect(number(2)+leader(number(2))), number(3), time.Duration(number(4))*time.Second)
	case len(os.Args) == 3 && os.Args[1] == "leader":
		fmt.Println(leader(number(2)))
	case len(os.Args) == 3 && os.Args[1] == "put":
		put(connect(number(2)))
	default:
		log.Fatal("usage: etcd server N FIRST_PORT DIR | load FIRST_PORT CLIENTS SECONDS | leader FIRST_PORT | put PORT")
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

func connect(port int) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: []string{address(port)}}))
}

// A put that was forwarded to a dead leader gets no answer, so each try is short.
func put(client *clientv3.Client) {
	for range 400 {
		limit, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
		_, err := client.Put(limit, "key", "value")
		cancel()
		if err == nil {
			return
		}
	}
	log.Fatal("no put was acknowledged")
}

func leader(port int) int {
	limit, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for n := 0; ; n = (n + 1) % 3 {
		client := connect(port + n)
		if status := must(client.Status(limit, address(port+n))); status.Leader == status.Header.MemberId {
			return n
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

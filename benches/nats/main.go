// A task queue on NATS JetStream, to be measured beside ours: three servers, streams on three of them, every write synced.
//
//	nats server N FIRST_PORT DIR      one of the servers, N from 0 to 2
//	nats worker URL                   runs tasks, which do nothing, and stores their results
//	nats batching URL                 the same, with many tasks at a time and batch publishing
//	nats load URL CLIENTS SECONDS     prints the tasks a second and the p99 in milliseconds
//	nats batches URL CLIENTS SECONDS  the same, with batch publishing
//	nats latency URL COUNT            submits one task after another and prints p50, p99 and the maximum in milliseconds
//
// Driven by benches/tasks.sh and benches/nats.sh.
package main

import (
	"context"
	"fmt"
	"log"
	"net/url"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func main() {
	log.SetFlags(0)
	usage := "usage: nats server N FIRST_PORT DIR | worker|batching URL | load|batches URL CLIENTS SECONDS | latency URL COUNT"
	if len(os.Args) < 3 {
		log.Fatal(usage)
	}
	switch args := os.Args[2:]; {
	case os.Args[1] == "server" && len(args) == 3:
		serve(number(args[0]), number(args[1]), args[2])
	case os.Args[1] == "worker":
		work(args[0])
	case os.Args[1] == "latency" && len(args) == 2:
		measure(args[0], number(args[1]))
	case os.Args[1] == "batching":
		workInBatches(args[0])
	case (os.Args[1] == "load" || os.Args[1] == "batches") && len(args) == 3:
		load(args[0], number(args[1]), time.Duration(number(args[2]))*time.Second, os.Args[1] == "batches")
	default:
		log.Fatal(usage)
	}
}

func number(text string) int {
	n, err := strconv.Atoi(text)
	must(err)
	return n
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func serve(n, port int, dir string) {
	opts := &server.Options{
		ServerName: fmt.Sprintf("n%d", n), Host: "127.0.0.1", Port: port + n, JetStream: true, StoreDir: dir, SyncAlways: true,
		Cluster: server.ClusterOpts{Name: "bench", Host: "127.0.0.1", Port: port + 10 + n},
	}
	for other := range 3 {
		route, err := url.Parse(fmt.Sprintf("nats://127.0.0.1:%d", port+10+other))
		must(err)
		opts.Routes = append(opts.Routes, route)
	}
	s, err := server.NewServer(opts)
	must(err)
	s.Start()
	s.WaitForShutdown()
}

func connect(address string) (*nats.Conn, nats.JetStreamContext) {
	nc, err := nats.Connect(address, nats.MaxReconnects(-1), nats.RetryOnFailedConnect(true))
	must(err)
	js, err := nc.JetStream(nats.MaxWait(5 * time.Second))
	must(err)
	return nc, js
}

func work(address string) {
	_, js := connect(address)
	var tasks *nats.Subscription
	for err := error(nats.ErrStreamNotFound); err != nil; time.Sleep(50 * time.Millisecond) {
		// The streams are made by who measures.
		tasks, err = js.PullSubscribe("tasks", "workers", nats.AckWait(10*time.Second))
	}
	for {
		batch, err := tasks.Fetch(1, nats.MaxWait(time.Minute))
		if err != nil {
			continue
		}
		for _, task := range batch {
			_, err := js.Publish("results", task.Data)
			must(err)
			must(task.Ack())
		}
	}
}

func load(address string, clients int, length time.Duration, isBatched bool) {
	nc, js := connect(address)
	results, started := streams(nc, js), map[string]time.Time{}
	publish := func(tasks [][]byte) {
		for _, task := range tasks {
			_, err := js.PublishAsync("tasks", task)
			must(err)
		}
	}
	if isBatched {
		publish = batchSubmitter(nc)
	}
	submit := func(count int) {
		var tasks [][]byte
		for range count {
			id := nats.NewInbox()
			started[id] = time.Now()
			tasks = append(tasks, []byte(id))
		}
		for batch := range slices.Chunk(tasks, maxBatch) {
			publish(batch)
		}
	}
	var times []time.Duration
	// Takes the next result, and those that have arrived with it.
	await := func() {
		for waiting := 1; waiting > 0; waiting, _, _ = results.Pending() {
			result, err := results.NextMsg(30 * time.Second)
			must(err)
			if began, isOpen := started[string(result.Data)]; isOpen {
				times = append(times, time.Since(began))
				delete(started, string(result.Data))
			}
		}
	}
	// The first one waits for the workers.
	submit(1)
	await()
	times = nil
	began := time.Now()
	for time.Since(began) < length {
		submit(clients - len(started))
		await()
	}
	for len(started) > 0 {
		await()
	}
	rate := float64(len(times)) / time.Since(began).Seconds()
	slices.Sort(times)
	fmt.Printf("%.0f %.1f\n", rate, times[len(times)*99/100].Seconds()*1000)
}

// streams creates both streams and subscribes to the results.
func streams(nc *nats.Conn, js nats.JetStreamContext) *nats.Subscription {
	manager, err := jetstream.New(nc)
	must(err)
	for name, subject := range map[string]string{"TASKS": "tasks", "RESULTS": "results"} {
		config := jetstream.StreamConfig{Name: name, Subjects: []string{subject}, Replicas: 3, AllowAtomicPublish: true}
		for try := 0; ; try++ {
			_, err := manager.CreateStream(context.Background(), config)
			if err == nil {
				break
			}
			if try == 100 {
				log.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
	results, err := js.SubscribeSync("results", nats.OrderedConsumer(), nats.DeliverNew())
	must(err)
	return results
}

func measure(address string, count int) {
	nc, js := connect(address)
	results := streams(nc, js)
	var accepted, ended []time.Duration
	for round := range count + 10 {
		id := fmt.Sprintf("%d-%d", os.Getpid(), round)
		begin := time.Now()
		_, err := js.Publish("tasks", []byte(id))
		must(err)
		receipt := time.Since(begin)
		result, err := results.NextMsg(30 * time.Second)
		must(err)
		if string(result.Data) != id {
			log.Fatalf("task %s got the result of %s", id, result.Data)
		}
		// The first ten warm up.
		if round >= 10 {
			accepted, ended = append(accepted, receipt), append(ended, time.Since(begin))
		}
	}
	for _, row := range []struct {
		what  string
		times []time.Duration
	}{{"accepted", accepted}, {"outcome", ended}} {
		slices.Sort(row.times)
		at := func(part float64) float64 {
			return float64(row.times[int(float64(len(row.times)-1)*part+0.5)].Microseconds()) / 1000
		}
		fmt.Printf("nats %s p50 %.2f p99 %.2f max %.2f n %d\n", row.what, at(0.5), at(0.99), at(1), len(row.times))
	}
}

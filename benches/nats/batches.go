// The same queue with NATS's batch publishing, in the places where ipfs-kit batches: the tasks that a client has ready,
// and the results of the tasks that a worker gets together.
package main

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"
)

// The size of ipfs-kit's batches.
const maxBatch = 64

// A server takes 50 batches of a stream at a time, from the client or from all workers together.
const clientBatches, workerBatches = 32, 2

// publishBatch returns when the stream has stored all bodies. A "fast" batch would be half as fast at these sizes,
// since it waits for the answer to its first message.
func publishBatch(js jetstream.JetStream, subject string, bodies [][]byte) {
	if len(bodies) == 1 {
		_, err := js.Publish(context.Background(), subject, bodies[0])
		must(err)
		return
	}
	var messages []*nats.Msg
	for _, body := range bodies {
		messages = append(messages, &nats.Msg{Subject: subject, Data: body})
	}
	noFlowControl := jetstreamext.BatchFlowControl{AckTimeout: 5 * time.Second}
	_, err := jetstreamext.PublishMsgBatch(context.Background(), js, messages, noFlowControl)
	must(err)
}

// batchSubmitter returns a function that submits tasks without waiting for their acceptance.
func batchSubmitter(nc *nats.Conn) func([][]byte) {
	js, err := jetstream.New(nc)
	must(err)
	turns := make(chan struct{}, clientBatches)
	return func(tasks [][]byte) {
		turns <- struct{}{}
		go func() {
			publishBatch(js, "tasks", tasks)
			<-turns
		}()
	}
}

func workInBatches(address string) {
	nc, legacy := connect(address)
	js, err := jetstream.New(nc)
	must(err)
	tasks := make(chan *nats.Msg, 4096)
	for err := error(nats.ErrStreamNotFound); err != nil; time.Sleep(50 * time.Millisecond) {
		_, err = legacy.ChanQueueSubscribe("tasks", "workers", tasks, nats.ManualAck(), nats.AckWait(10*time.Second))
	}

	turns := make(chan struct{}, workerBatches)
	for {
		batch := []*nats.Msg{<-tasks}
		turns <- struct{}{}
		for len(batch) < maxBatch && len(tasks) > 0 {
			batch = append(batch, <-tasks)
		}
		go func() {
			var results [][]byte
			for _, task := range batch {
				results = append(results, task.Data)
			}
			publishBatch(js, "results", results)
			for _, task := range batch {
				must(task.Ack())
			}
			<-turns
		}()
	}
}

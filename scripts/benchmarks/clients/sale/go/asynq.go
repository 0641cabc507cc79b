package main

import (
	"context"
	"encoding/json"
	"os"
	"time"

	"github.com/hibiken/asynq"
)

const (
	asynqWorkers = 64
	// Asynq's defaults of five seconds and one second would count as time of the sale.
	asynqPollEvery = 50 * time.Millisecond
)

type asynqQueue struct {
	redis  asynq.RedisClientOpt
	client *asynq.Client
}

func newAsynqQueue(callers int) *asynqQueue {
	// With a connection for each caller, Redis syncs the most writes together.
	redis := asynq.RedisClientOpt{Addr: "127.0.0.1:" + os.Getenv("REDIS_PORT"), PoolSize: max(callers, asynqWorkers+1)}
	return &asynqQueue{redis: redis, client: asynq.NewClient(redis)}
}

func (q *asynqQueue) create(body price, due time.Time) {
	must(q.client.Enqueue(asynq.NewTask("price", must(json.Marshal(body))), asynq.TaskID(body.SKU), asynq.ProcessAt(due)))
}

func (q *asynqQueue) serve(change func(price)) {
	server := asynq.NewServer(q.redis, asynq.Config{
		Concurrency:              asynqWorkers,
		DelayedTaskCheckInterval: asynqPollEvery,
		TaskCheckInterval:        asynqPollEvery,
		LogLevel:                 asynq.ErrorLevel,
	})

	check(server.Start(asynq.HandlerFunc(func(_ context.Context, task *asynq.Task) error {
		var body price
		check(json.Unmarshal(task.Payload(), &body))
		change(body)
		return nil
	})))
}

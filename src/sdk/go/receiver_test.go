package xcron_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"xcron"
)

func succeed(context.Context, *xcron.Run) error {
	return nil
}

func TestOnlyASuccessIsRemembered(t *testing.T) {
	calls := 0
	receiver := newReceiver(nil, func(context.Context, *xcron.Run) error {
		calls++
		if calls == 1 {
			return errors.New("first")
		}
		return nil
	})

	for _, status := range []int{500, 200, 200} {
		equal(t, send(receiver, callback("run", "{}")).Code, status)
	}
	equal(t, calls, 2)
}

func TestAnOlderGenerationIsRefused(t *testing.T) {
	receiver := newReceiver(nil, succeed)
	older := callback("older", "{}")
	older.Header.Set("Xcron-Generation", "1")

	send(receiver, callback("newer", "{}"))

	equal(t, send(receiver, older).Code, 409)
}

func TestAnIDWithADotIsRefused(t *testing.T) {
	equal(t, send(newReceiver(nil, succeed), callback("dotted.id", "{}")).Code, 401)
}

func TestAnUnknownPathListsTheHandlers(t *testing.T) {
	request := callback("run", "{}")
	request.URL.Path = "/xcron/wrok"

	response := send(newReceiver(nil, succeed), request)

	equal(t, response.Code, 404)
	contains(t, response.Body, "work")
}

func TestARemovedHandlerNamesTheCommandThatEndsItsTask(t *testing.T) {
	request := callback("run", "{}")
	request.URL.Path = "/xcron/removed"

	contains(t, send(newReceiver(nil, succeed), request).Body, `run: xcron task delete task --namespace shop"`)

	request = callback("run", "{}")
	request.URL.Path = "/xcron/removed"
	request.Header.Set("Xcron-Task-Id", "a;b")

	contains(t, send(newReceiver(nil, succeed), request).Body, `run: xcron task delete ID --namespace shop"`)
}

func TestAStoppedReceiverRefusesRuns(t *testing.T) {
	receiver := newReceiver(nil, succeed)

	equal(t, receiver.Stop(t.Context()), nil)
	equal(t, send(receiver, callback("run", "{}")).Code, 429)
}

func sendBatch(receiver *xcron.Receiver, body string) string {
	request := callback("batch", body)
	request.Header.Set("Xcron-Batch", "1")
	request.Header.Set("Xcron-Timeout", "10")

	response := send(receiver, request)
	return fmt.Sprint(response.Code, " ", response.Body)
}

func TestTheSizeOfABatchIsLimited(t *testing.T) {
	receiver := newReceiver(nil, succeed)
	largest := "[]" + strings.Repeat(" ", 4<<20-2)

	contains(t, sendBatch(receiver, largest), `200 {"failed":[]}`)
	contains(t, sendBatch(receiver, largest+" "), "413")
}

func TestAMalformedBatchIsRefused(t *testing.T) {
	for _, body := range []string{"", "{}", "[null]", "[{}]", `[{"id": 1}]`} {
		contains(t, sendBatch(newReceiver(nil, succeed), body), "400")
	}
}

func TestABatchRespondsWithoutItsHungRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		receiver := newReceiver(nil, func(_ context.Context, run *xcron.Run) error {
			if run.ID == "hung" {
				time.Sleep(time.Hour)
			}
			return nil
		})
		defer receiver.Stop(t.Context())

		contains(t, sendBatch(receiver, `[{"id": "hung", "task": "a"}, {"id": "quick", "task": "b"}]`), `{"failed":["hung"]}`)
	})
}

func TestABadConfigNamesItsField(t *testing.T) {
	for field, config := range map[string]xcron.Config{
		"Secret":      {Secret: "shop"},
		"URL":         {Secret: secret, URL: "/xcron", SignWith: "shop"},
		"Lease":       {Secret: secret, Lease: 15},
		"MaxJobs":     {Secret: secret, MaxJobs: -1},
		"TimersTable": {Secret: secret, TimersTable: "my timers"},
	} {
		_, err := xcron.NewReceiver(fakeClient(nil), config)
		contains(t, err, "Config."+field)
	}
}

// batchOf returns the body of a batch whose runs have the ids prefix0, prefix1 and so on.
func batchOf(prefix string, count int) string {
	var runs []xcron.Object
	for number := range count {
		runs = append(runs, xcron.Object{"id": fmt.Sprint(prefix, number), "task": "task"})
	}
	return string(must(json.Marshal(runs)))
}

// runningAtOnce sends full batches to handlers that block, and returns how many have started.
func runningAtOnce(t *testing.T, batchConcurrency, batches int) (running int) {
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Int32
		receiver := must(xcron.NewReceiver(fakeClient(nil), xcron.Config{Secret: secret, BatchConcurrency: batchConcurrency}))
		receiver.Handle("work", func(context.Context, *xcron.Run) error {
			started.Add(1)
			<-t.Context().Done()
			return nil
		})

		for batch := range batches {
			go sendBatch(receiver, batchOf(fmt.Sprint(batch, "-"), 1000))
		}
		synctest.Wait()
		running = int(started.Load())
	})
	return running
}

func TestTheSlowRunsOfABatchAreHandledAtOnce(t *testing.T) {
	equal(t, runningAtOnce(t, 0, 1), 1000)
}

func TestAllBatchesShareOneLimitBeyondARunEach(t *testing.T) {
	equal(t, runningAtOnce(t, 0, 5), 4096+5)
}

func TestBatchConcurrencyLimitsEachBatch(t *testing.T) {
	equal(t, runningAtOnce(t, 3, 2), 6)
}

func TestABatchStartsNoRunThatWouldEndTooLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Int32
		receiver := newReceiver(nil, func(context.Context, *xcron.Run) error {
			started.Add(1)
			time.Sleep(3 * time.Second)
			return nil
		})

		contains(t, sendBatch(receiver, batchOf("run", 6)), `{"failed":["run4","run5"]}`)
		equal(t, started.Load(), 4)
	})
}

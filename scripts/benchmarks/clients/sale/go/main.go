// A shop that changes prices through xcron's SDK, through net/http alone, or through Asynq.
//
// Usage: shop PEER JOB COUNT CALLERS, where PEER is xcron, xcron-batch, bare or asynq, and JOB is one of:
//
//	creates   prints how many prices CALLERS goroutines schedule per second
//	sale      makes COUNT prices due in LEAD_S seconds, and prints the handler calls per second from that instant
//	serve     serves the SDK's handler, which sleeps for HANDLER_MS, until SIGTERM
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// price is the body of a job.
type price struct {
	SKU   string `json:"sku"`
	Cents int    `json:"cents"`
}

// queue is a way to schedule prices and to receive them.
type queue interface {
	create(body price, due time.Time)
	// serve starts calling change for each price that is due.
	serve(change func(price))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: shop PEER JOB COUNT CALLERS")
	}
	job := os.Args[2]
	count := must(strconv.Atoi(os.Args[3]))
	callers := must(strconv.Atoi(os.Args[4]))
	peer := openQueue(os.Args[1], callers)

	switch job {
	case "creates":
		due := time.Now().Add(time.Hour)
		createAll(peer, "warm-", count/4, callers, due)

		began := time.Now()
		createAll(peer, "price-", count, callers, due)
		fmt.Println(float64(count) / time.Since(began).Seconds())
	case "sale":
		fmt.Println(sale(peer, count, callers))
	case "serve":
		stopped, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
		defer stop()

		pause := time.Duration(must(strconv.Atoi(os.Getenv("HANDLER_MS")))) * time.Millisecond
		peer.serve(func(price) { time.Sleep(pause) })
		<-stopped.Done()
	default:
		log.Fatalf("there is no job %q", job)
	}
}

func openQueue(peer string, callers int) queue {
	switch peer {
	case "xcron", "xcron-batch":
		return newSDKQueue(peer == "xcron-batch")
	case "bare":
		return newBareQueue()
	case "asynq":
		return newAsynqQueue(callers)
	default:
		log.Fatalf("there is no peer %q", peer)
		return nil
	}
}

func createAll(peer queue, prefix string, count, callers int, due time.Time) {
	var numbers atomic.Int64
	var group sync.WaitGroup
	for range callers {
		group.Go(func() {
			for number := numbers.Add(1); number <= int64(count); number = numbers.Add(1) {
				peer.create(price{SKU: prefix + strconv.FormatInt(number, 10), Cents: 999}, due)
			}
		})
	}
	group.Wait()
}

func sale(peer queue, count, callers int) float64 {
	var handled atomic.Int64
	finished := make(chan struct{})
	peer.serve(func(price) {
		if handled.Add(1) == int64(count) {
			close(finished)
		}
	})

	// Bare creates are too slow for the lead time, and a sale does not measure them.
	if _, isBare := peer.(*bareQueue); isBare {
		peer = newSDKQueue(false)
	}

	// Asynq keeps due times in whole seconds.
	lead := time.Duration(must(strconv.ParseFloat(os.Getenv("LEAD_S"), 64)) * float64(time.Second))
	due := time.Now().Add(lead).Round(time.Second)
	createAll(peer, "price-", count, callers, due)
	if time.Until(due) < time.Second {
		log.Fatal("the creates took too long: raise LEAD_S")
	}

	<-finished
	return float64(count) / time.Since(due).Seconds()
}

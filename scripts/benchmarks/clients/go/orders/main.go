// Command orders creates or deletes order timers with single requests, and prints the requests per second.
//
// Usage: orders create|delete|healthz PREFIX COUNT IN_FLIGHT API
//
// The step healthz sends requests that do no work, to show what HTTP alone costs.
//
// It writes HTTP by hand, because net/http needs more CPU time for a request than the node that it measures.
package main

import (
	"bufio"
	"bytes"
	"fmt"
	"log"
	"net"
	"os"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const order = `{"id":"%s-%d","labels":{"kind":"order"},"schedule":{"after":"30m"},` +
	`"callback":{"url":"http://127.0.0.1:9/release","body":{"order":%d}}}`

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func request(step, prefix string, number int64) []byte {
	if step == "healthz" {
		return []byte("GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n")
	}
	if step == "delete" {
		return fmt.Appendf(nil, "DELETE /v1/tasks/%s-%d HTTP/1.1\r\nhost: localhost\r\n\r\n", prefix, number)
	}
	body := fmt.Sprintf(order, prefix, number, number)
	return fmt.Appendf(nil, "POST /v1/tasks HTTP/1.1\r\nhost: localhost\r\ncontent-length: %d\r\n\r\n%s", len(body), body)
}

// readSuccess reads one response, and ends the program unless its status is 2xx.
func readSuccess(reader *bufio.Reader) {
	status := must(reader.ReadSlice('\n'))
	if !bytes.HasPrefix(status, []byte("HTTP/1.1 2")) {
		log.Fatalf("a request failed: %s", status)
	}

	length := 0
	for {
		line := bytes.TrimSpace(must(reader.ReadSlice('\n')))
		if len(line) == 0 {
			break
		}
		if value, found := bytes.CutPrefix(line, []byte("content-length: ")); found {
			length = must(strconv.Atoi(string(value)))
		}
	}
	must(reader.Discard(length))
}

func main() {
	// Like a Node.js client, this one takes a single core.
	runtime.GOMAXPROCS(1)
	step, prefix, api := os.Args[1], os.Args[2], os.Args[5]
	count := int64(must(strconv.Atoi(os.Args[3])))
	inFlight := must(strconv.Atoi(os.Args[4]))

	var sent atomic.Int64
	var callers sync.WaitGroup
	began := time.Now()
	for range inFlight {
		callers.Go(func() {
			connection := must(net.Dial("tcp", api))
			reader := bufio.NewReader(connection)
			for number := sent.Add(1); number <= count; number = sent.Add(1) {
				must(connection.Write(request(step, prefix, number)))
				readSuccess(reader)
			}
		})
	}
	callers.Wait()
	fmt.Println(float64(count) / time.Since(began).Seconds())
}

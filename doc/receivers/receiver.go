// Receives callbacks of xcron: go run receiver.go 9000
//
// Drops repeats and requests of replaced nodes, and responds after the work. It remembers in memory: to outlive a
// restart, use a database.
// Requires the output of `xcron secret NAME` in WEBHOOK_SECRET, and refuses what xcron has not signed.
// orders.go builds a shop on this file.
package main

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	rememberedMax = 100_000
	runningMax    = 1_000
	bodyBytesMax  = 4 << 20
	testIDPrefix  = "7e577e577e577e57"
	reportTimeout = 4 * time.Second
	// The pause between heartbeats, and before a report is repeated.
	reportPause = time.Second
	// No report URL is valid for longer.
	reportRetryMax = 14 * 24 * time.Hour
)

// run is one execution of a callback, or of an item of a batch.
type run struct {
	ID, Task   string
	Generation int
	Body       json.RawMessage

	// Only for a long job. The lock guards urls and isOwner.
	claimant string
	urls     []string
	isOwner  bool
}

// work stands for your code. It returns an error unless all is done, and should stop when ctx is cancelled.
// The fence is that of a long job's claim, and otherwise 0.
var work = func(ctx context.Context, r *run, fence int64) error {
	_, err := fmt.Println("working on", r.Task, string(r.Body))
	return err
}

// memory forgets its oldest keys.
type memory struct {
	values map[string]int
	order  []string
	next   int
}

func newMemory() *memory {
	return &memory{values: map[string]int{}, order: make([]string, rememberedMax)}
}

func (m *memory) put(key string, value int) {
	if _, known := m.values[key]; !known {
		delete(m.values, m.order[m.next])
		m.order[m.next] = key
		m.next = (m.next + 1) % rememberedMax
	}
	m.values[key] = value
}

var (
	lock    sync.Mutex
	handled = newMemory()       // by webhook-id
	newest  = newMemory()       // the highest generation of each task
	running = map[string]*run{} // by webhook-id
)

// secrets are read before main starts, so that a receiver without one does nothing at all.
var secrets = readSecrets()

// readSecrets ends the program if a secret is missing or empty, because anyone could then send callbacks.
func readSecrets() (keys [][]byte) {
	// There are two secrets during a rotation, with white space between them.
	for _, text := range strings.Fields(os.Getenv("WEBHOOK_SECRET")) {
		key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(text, "whsec_"))
		if err != nil || len(key) == 0 {
			log.Fatal("WEBHOOK_SECRET is invalid: set it to the output of `xcron secret NAME`")
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		log.Fatal("WEBHOOK_SECRET is empty: set it to the output of `xcron secret NAME`")
	}
	return keys
}

// isSigned refuses an old request that somebody sends again: its time is signed too.
func isSigned(header http.Header, body []byte) bool {
	timestamp := header.Get("webhook-timestamp")
	sent, err := strconv.ParseInt(timestamp, 10, 64)
	age := time.Since(time.Unix(sent, 0))
	// With a dot in the id, the signed text could be split into another id, timestamp and body.
	if err != nil || age.Abs() > 5*time.Minute || strings.Contains(header.Get("webhook-id"), ".") {
		return false
	}
	for _, secret := range secrets {
		mac := hmac.New(sha256.New, secret)
		fmt.Fprintf(mac, "%s.%s.%s", header.Get("webhook-id"), timestamp, body)
		right := "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
		for _, given := range strings.Fields(header.Get("webhook-signature")) {
			if hmac.Equal([]byte(given), []byte(right)) {
				return true
			}
		}
	}
	return false
}

// reportURLs is the report URL of a long job at each origin, and empty for a plain callback.
func reportURLs(header http.Header) (urls []string) {
	if _, rest, found := strings.Cut(header.Get("xcron-report-url"), "/v1/reports/"); found {
		for _, origin := range strings.Split(header.Get("xcron-report-origins"), ",") {
			urls = append(urls, strings.TrimSpace(origin)+"/v1/reports/"+rest)
		}
	}
	return urls
}

type report struct {
	Status   string `json:"status"`
	Claimant string `json:"claimant,omitempty"`
	Output   string `json:"output,omitempty"`
}

type reply struct {
	Cancel *bool
	Fence  int64
	Detail string
}

// post returns the status 0 if no response came.
func post(url string, content report) (status int, answer reply) {
	body, _ := json.Marshal(content)
	client := http.Client{Timeout: reportTimeout}
	response, err := client.Post(url, "application/json", bytes.NewReader(body))
	if err != nil {
		return 0, reply{}
	}
	defer response.Body.Close()
	json.NewDecoder(io.LimitReader(response.Body, bodyBytesMax)).Decode(&answer)
	if response.StatusCode == 400 && content.Claimant != "" && strings.Contains(answer.Detail, "claimant") {
		content.Claimant = "" // this node cannot take claims yet
		return post(url, content)
	}
	return response.StatusCode, answer
}

func (r *run) currentURLs() []string {
	lock.Lock()
	defer lock.Unlock()
	return r.urls
}

// send repeats a report until an origin accepts it. It returns nil if all refuse it for good.
func (r *run) send(ctx context.Context, status, output string) *reply {
	for began := time.Now(); ctx.Err() == nil && time.Since(began) < reportRetryMax; time.Sleep(reportPause) {
		urls, isRefused := r.currentURLs(), true
		for _, url := range urls {
			code, answer := post(url, report{status, r.claimant, output})
			// The answer for a replaced URL is about an earlier attempt.
			if code == 200 && answer.Cancel != nil && urls[0] == r.currentURLs()[0] {
				return &answer
			}
			log.Printf("a report of %s failed: %d %s", r.ID, code, answer.Detail)
			isRefused = isRefused && code/100 == 4 && code != 408 && code != 429
		}
		if isRefused {
			break
		}
	}
	return nil
}

func (r *run) setOwner(isOwner bool) {
	lock.Lock()
	defer lock.Unlock()
	r.isOwner = isOwner
}

// longJob claims the run, works with heartbeats, and reports the outcome.
func (r *run) longJob() {
	var random [16]byte
	if _, err := rand.Read(random[:]); err != nil {
		log.Fatal(err)
	}
	r.claimant = fmt.Sprintf("%x", random)
	claim := r.send(context.Background(), "running", "")
	if claim == nil || *claim.Cancel {
		r.finish(false)
		return
	}
	r.setOwner(true)
	alive, end := context.WithCancel(context.Background())
	wanted, stop := context.WithCancel(alive)
	go func() {
		// Also after a cancel: xcron takes silence for the end of the work.
		for alive.Err() == nil {
			time.Sleep(reportPause)
			if answer := r.send(alive, "running", ""); answer != nil && *answer.Cancel {
				r.setOwner(false)
				stop()
			}
		}
	}()
	status, output := "failed", ""
	if r.perform(wanted, claim.Fence) {
		status, output = "succeeded", "done"
	}
	end()
	r.send(context.Background(), status, output)
}

func (r *run) perform(ctx context.Context, fence int64) (hasSucceeded bool) {
	defer func() { r.finish(hasSucceeded) }()
	err := work(ctx, r, fence)
	if err != nil {
		log.Printf("run %s failed: %v", r.ID, err)
	}
	return err == nil
}

func (r *run) finish(hasSucceeded bool) {
	lock.Lock()
	defer lock.Unlock()
	delete(running, r.ID)
	if hasSucceeded {
		handled.put(r.ID, 1)
	}
}

// admit returns the status 0 if the run may start.
func (r *run) admit() (int, string) {
	lock.Lock()
	defer lock.Unlock()
	switch earlier := running[r.ID]; {
	case handled.values[r.ID] == 1:
		return http.StatusOK, "repeated"
	case r.Generation < newest.values[r.Task]:
		return http.StatusConflict, "outdated"
	case earlier != nil && earlier.isOwner && r.urls != nil:
		earlier.urls = r.urls // its next heartbeat claims again
		return http.StatusAccepted, "accepted"
	case earlier != nil:
		return http.StatusConflict, "in progress" // it may still fail
	case len(running) >= runningMax:
		return http.StatusServiceUnavailable, "busy"
	}
	newest.put(r.Task, r.Generation)
	running[r.ID] = r
	return 0, ""
}

// take returns the response. Unless that is a success, xcron sends the run again.
func (r *run) take(header http.Header) (int, string) {
	if strings.HasPrefix(r.ID, testIDPrefix) {
		return http.StatusOK, "test call"
	}
	// This header is not signed. If someone has added it to a real run, a success would lose that run.
	if header.Get("xcron-test") == "true" || strings.HasPrefix(header.Get("webhook-id"), testIDPrefix) {
		return http.StatusConflict, "not a test id"
	}
	// Two namespaces may have a task of the same name.
	r.Task = header.Get("xcron-namespace") + "/" + r.Task
	if status, text := r.admit(); status != 0 {
		return status, text
	}
	if r.urls != nil {
		go r.longJob()
		return http.StatusAccepted, "accepted"
	}
	if !r.perform(context.Background(), 0) {
		return http.StatusInternalServerError, "failed"
	}
	return http.StatusOK, "done"
}

// takeBatch lists the runs that are not done: xcron sends only those again.
func takeBatch(response http.ResponseWriter, header http.Header, body []byte) {
	var runs []run
	if json.Unmarshal(body, &runs) != nil {
		http.Error(response, "not a batch of xcron", http.StatusBadRequest)
		return
	}
	failed := []string{}
	for at := range runs {
		if status, _ := runs[at].take(header); status != http.StatusOK {
			failed = append(failed, runs[at].ID)
		}
	}
	json.NewEncoder(response).Encode(map[string]any{"failed": failed})
}

func answer(response http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(response, request.Body, bodyBytesMax))
	generation, wrong := strconv.Atoi(request.Header.Get("xcron-generation"))
	isBatch := request.Header.Get("xcron-batch") != ""
	if err != nil || (wrong != nil && !isBatch) {
		http.Error(response, "not a callback of xcron", http.StatusBadRequest)
		return
	}
	if !isSigned(request.Header, body) {
		response.WriteHeader(http.StatusUnauthorized)
		fmt.Fprint(response, "unsigned")
		return
	}
	if isBatch {
		takeBatch(response, request.Header, body)
		return
	}
	r := run{ID: request.Header.Get("webhook-id"), Task: request.Header.Get("xcron-task-id"), Generation: generation, Body: body}
	r.urls = reportURLs(request.Header)
	status, text := r.take(request.Header)
	response.WriteHeader(status)
	fmt.Fprint(response, text)
}

func serve(arguments []string) error {
	if len(arguments) != 1 {
		return errors.New("usage: receiver PORT")
	}
	listener, err := net.Listen("tcp", "127.0.0.1:"+arguments[0])
	if err != nil {
		return err
	}
	fmt.Printf("listening on http://%s/\n", listener.Addr())
	return http.Serve(listener, http.HandlerFunc(answer))
}

// command gets the program's arguments. orders.go replaces both command and work.
var command = serve

func main() {
	if err := command(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

// Receives callbacks of xcron: go run receiver.go 9000
//
// Drops repeats and requests of replaced nodes, and answers before it works. It remembers in memory: to outlive a
// restart, use a database.
// With a secret of `xcron secret` in WEBHOOK_SECRET it refuses what xcron has not signed.
package main

import (
	"bytes"
	"crypto/hmac"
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

const rememberedMax = 100_000

type job struct{ fire, task, body string }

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
	handled = newMemory() // by webhook-id
	newest  = newMemory() // the highest generation of each task
	jobs    = make(chan job, 1_000)
	// The report URLs of each running long job, by webhook-id.
	running = map[string][]string{}
)

// isSigned refuses an old request that somebody sends again: its time is signed too.
func isSigned(header http.Header, body []byte) bool {
	// Two while the secret is changed, with a blank between them.
	secrets := strings.Fields(os.Getenv("WEBHOOK_SECRET"))
	timestamp := header.Get("webhook-timestamp")
	sent, err := strconv.ParseInt(timestamp, 10, 64)
	age := time.Since(time.Unix(sent, 0))
	if len(secrets) > 0 && (err != nil || age.Abs() > 5*time.Minute) {
		return false
	}
	for _, text := range secrets {
		secret, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(text, "whsec_"))
		if err != nil {
			log.Fatal("WEBHOOK_SECRET: ", err)
		}
		mac := hmac.New(sha256.New, secret)
		fmt.Fprintf(mac, "%s.%s.%s", header.Get("webhook-id"), timestamp, body)
		right := "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
		for _, given := range strings.Fields(header.Get("webhook-signature")) {
			if hmac.Equal([]byte(given), []byte(right)) {
				return true
			}
		}
	}
	return len(secrets) == 0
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

// report tries each origin, and says whether xcron wants the job to stop.
func report(urls []string, fields map[string]any, rounds int) bool {
	body, _ := json.Marshal(fields)
	client := http.Client{Timeout: 5 * time.Second}
	for try := 0; try < rounds*len(urls); try++ {
		if response, err := client.Post(urls[try%len(urls)], "application/json", bytes.NewReader(body)); err == nil {
			var reply struct{ Cancel bool }
			err = json.NewDecoder(response.Body).Decode(&reply)
			response.Body.Close()
			if err == nil && response.StatusCode == http.StatusOK {
				return reply.Cancel
			}
		}
		log.Print("report failed")
		time.Sleep(time.Second)
	}
	return false
}

func work(job job) error {
	_, err := fmt.Println("working on", job.task, job.body)
	return err
}

// run reports nothing for a plain callback, which has no report URLs.
func run(job job) {
	lock.Lock()
	urls := running[job.fire]
	lock.Unlock()
	err := errors.New("cancelled")
	// A heartbeat. Send one between the steps of real work.
	if !report(urls, map[string]any{"status": "running", "progress": 0}, 1) {
		err = work(job)
	}
	result := map[string]any{"status": "succeeded", "output": "done"}
	lock.Lock()
	if err != nil {
		result = map[string]any{"status": "failed", "message": err.Error()}
		handled.put(job.fire, 0) // so that a retry runs it again
	}
	urls = running[job.fire]
	delete(running, job.fire)
	lock.Unlock()
	report(urls, result, 20)
}

func take(fire, task string, generation int, body string, urls []string) (int, string) {
	lock.Lock()
	defer lock.Unlock()
	if generation < newest.values[task] {
		return http.StatusConflict, "outdated"
	}
	if running[fire] != nil {
		running[fire] = urls
		return http.StatusAccepted, "repeated"
	}
	if handled.values[fire] == 1 {
		return http.StatusOK, "repeated"
	}
	select {
	case jobs <- job{fire, task, body}:
	default:
		return http.StatusServiceUnavailable, "busy" // xcron sends it again
	}
	newest.put(task, generation)
	handled.put(fire, 1)
	if urls != nil {
		running[fire] = urls
		return http.StatusAccepted, "accepted"
	}
	return http.StatusOK, "accepted"
}

// takeBatch lists the runs that it refuses: xcron sends only those again.
func takeBatch(response http.ResponseWriter, namespace string, body []byte) {
	var runs []struct {
		ID, Task   string
		Generation int
		Body       json.RawMessage
	}
	if json.Unmarshal(body, &runs) != nil {
		http.Error(response, "not a batch of xcron", http.StatusBadRequest)
		return
	}
	failed := []string{}
	for _, run := range runs {
		if status, _ := take(run.ID, namespace+"/"+run.Task, run.Generation, string(run.Body), nil); status != http.StatusOK {
			failed = append(failed, run.ID)
		}
	}
	json.NewEncoder(response).Encode(map[string]any{"failed": failed})
}

func answer(response http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(request.Body)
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
		takeBatch(response, request.Header.Get("xcron-namespace"), body)
		return
	}
	// Two namespaces may have a task of the same name.
	task := request.Header.Get("xcron-namespace") + "/" + request.Header.Get("xcron-task-id")
	status, text := take(request.Header.Get("webhook-id"), task, generation, string(body), reportURLs(request.Header))
	response.WriteHeader(status)
	fmt.Fprint(response, text)
}

func main() {
	listener, err := net.Listen("tcp", "127.0.0.1:"+os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for job := range jobs {
			run(job)
		}
	}()
	fmt.Printf("listening on http://%s/\n", listener.Addr())
	log.Fatal(http.Serve(listener, http.HandlerFunc(answer)))
}

// Package xcrontest runs a real xcron node with a frozen clock, for the tests of an application.
package xcrontest

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"xcron"
)

const (
	startTimeout = time.Minute
	stopTimeout  = 10 * time.Second
)

var listening = regexp.MustCompile(`^xcron listens on (http://127\.0\.0\.1:\d+)`)

// Node is a running node. Its methods fail the test on any error, so call them from the test's goroutine.
type Node struct {
	URL    string
	Client *xcron.Client

	t       testing.TB
	program string
}

// Attempt is a callback that was sent while the clock advanced.
type Attempt struct {
	Task    string    `json:"task"`
	RunID   string    `json:"fire_id"`
	At      time.Time `json:"at"`
	Attempt int       `json:"attempt"`
	// Status is the response's HTTP status, or 0 if there was no response.
	Status int `json:"status"`
}

// Start runs a node until the test ends, with its clock frozen at the current time.
// The program is XCRON_BIN, or else xcron on the PATH.
func Start(t testing.TB) *Node {
	t.Helper()
	return StartAt(t, time.Now().Truncate(time.Second))
}

// StartAt is like [Start], with the clock frozen at the given time.
func StartAt(t testing.TB, clock time.Time) *Node {
	t.Helper()

	program, err := exec.LookPath(cmp.Or(os.Getenv("XCRON_BIN"), "xcron"))
	if err != nil {
		t.Fatalf("xcrontest: put xcron on the PATH, or set XCRON_BIN: %v", err)
	}

	node := &Node{t: t, program: program}
	node.URL = node.launch(clock)
	node.Client, err = xcron.NewClient(xcron.ClientConfig{
		Endpoints: []string{node.URL},
		Namespace: "default",
		Transport: withoutToken{},
	})
	node.check(err)
	return node
}

// withoutToken drops the client's default token, which may belong to a real cluster.
type withoutToken struct{}

func (withoutToken) RoundTrip(request *http.Request) (*http.Response, error) {
	request = request.Clone(request.Context())
	request.Header.Del("Authorization")
	return http.DefaultTransport.RoundTrip(request)
}

// launch starts the process, and returns its URL.
func (n *Node) launch(clock time.Time) string {
	n.t.Helper()

	// The node ends with its standard input, so it does not outlive a test that is killed.
	process := n.command("dev", "--clock", xcron.At(clock).At, "--port", "0", "--until-stdin-ends")
	stdin, err := process.StdinPipe()
	n.check(err)
	stdout, err := process.StdoutPipe()
	n.check(err)

	var log bytes.Buffer
	process.Stderr = &log
	process.WaitDelay = stopTimeout
	n.check(process.Start())

	watchdog := time.AfterFunc(startTimeout, func() { process.Process.Kill() })
	line, _ := bufio.NewReader(stdout).ReadString('\n')
	watchdog.Stop()
	// The node must never block on a full pipe.
	go io.Copy(io.Discard, stdout)

	stop := func() {
		stdin.Close()
		watchdog.Reset(stopTimeout)
		process.Wait()
		watchdog.Stop()
	}

	match := listening.FindStringSubmatch(line)
	if match == nil {
		stop()
		n.t.Fatalf("xcrontest: %s did not start: %s%s", n.program, line, &log)
	}
	n.t.Cleanup(stop)
	return match[1]
}

// command leaves out the XCRON_ variables, which may belong to a real cluster.
func (n *Node) command(args ...string) *exec.Cmd {
	command := exec.Command(n.program, args...)
	command.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "XCRON_") })
	return command
}

func (n *Node) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatalf("xcrontest: %v", err)
	}
}

// Secret returns the value for [xcron.Config.Secret] that belongs to a URL, or to a name in SignWith.
func (n *Node) Secret(name string) string {
	n.t.Helper()

	var response struct{ Secrets []string }
	n.check(n.Client.Do(n.t.Context(), http.MethodGet, "/v1/secrets/"+url.PathEscape(name), nil, &response))
	return strings.Join(response.Secrets, " ")
}

// Now returns the node's time. Compute the times for [xcron.At] from it, because your process keeps real time.
func (n *Node) Now() time.Time {
	n.t.Helper()

	var clock struct{ Now time.Time }
	n.check(n.Client.Do(n.t.Context(), http.MethodGet, "/v1/clock", nil, &clock))
	return clock.Now
}

// Apply runs `xcron apply` on a file of tasks. Variables such as "APP_URL=http://..." fill the file's ${NAME}.
func (n *Node) Apply(file string, variables ...string) {
	n.t.Helper()

	command := n.command("apply", "--file", file, "--yes", "--api", n.URL)
	command.Env = append(command.Env, variables...)
	if output, err := command.CombinedOutput(); err != nil {
		n.t.Fatalf("xcrontest: xcron apply: %v\n%s", err, output)
	}
}

// Advance moves the clock, waits for every callback and long job that comes due, and returns the attempts in order.
func (n *Node) Advance(by time.Duration) []Attempt {
	n.t.Helper()

	body, err := json.Marshal(xcron.Object{"by": xcron.Duration(by)})
	n.check(err)
	// The response is a stream of events, which lasts as long as the handlers do.
	response, err := http.Post(n.URL+"/v1/clock/advance", "application/json", bytes.NewReader(body))
	n.check(err)
	defer response.Body.Close()
	events, err := io.ReadAll(response.Body)
	n.check(err)

	var attempts []Attempt
	for line := range bytes.Lines(events) {
		var event struct {
			Attempt
			Event string `json:"event"`
		}
		if json.Unmarshal(line, &event) != nil {
			continue
		}

		switch event.Event {
		case "attempt":
			attempts = append(attempts, event.Attempt)
		case "done":
			return attempts
		}
	}

	n.t.Fatalf("xcrontest: the clock did not finish advancing: %s", events[max(len(events)-1000, 0):])
	return nil
}

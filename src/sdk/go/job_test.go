package xcron_test

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"xcron"
)

// message is a report or an update of the output, as a node sees it.
type message struct {
	Status   string
	Message  string
	Output   string
	Claimant string
	Lines    int
	url      string
}

// jobNodes records the messages of jobs.
type jobNodes struct {
	// respond may return the status 0, to accept the message.
	respond func(*http.Request, message) (int, string)

	mu      sync.Mutex
	reports []message
	updates []message
}

func (n *jobNodes) serve(request *http.Request) (int, string) {
	received := message{url: request.URL.String()}
	must(0, json.NewDecoder(request.Body).Decode(&received))
	if received.Status != "" && request.Header.Get("Xcron-Job-Heartbeat") != "60" {
		return 400, "the report declares no heartbeat"
	}

	n.mu.Lock()
	if received.Status == "" {
		n.updates = append(n.updates, received)
	} else {
		n.reports = append(n.reports, received)
	}
	n.mu.Unlock()

	if n.respond != nil {
		if status, body := n.respond(request, received); status != 0 {
			return status, body
		}
	}
	return 200, `{"cancel": false, "fence": 7}`
}

// run starts a job on a simulated clock, and returns its last report. Each of during runs while the job does.
func (n *jobNodes) run(t *testing.T, handler xcron.Handler, during ...func(*testing.T, *xcron.Receiver)) message {
	synctest.Test(t, func(t *testing.T) {
		receiver := newReceiver(n.serve, handler)
		defer receiver.Stop(t.Context())

		request, endRequest := context.WithCancel(t.Context())
		equal(t, send(receiver, jobCallback("run", "first").WithContext(request)).Code, 202)
		endRequest()

		for _, step := range during {
			step(t, receiver)
		}
	})
	return n.reports[len(n.reports)-1]
}

func jobCallback(id, token string) *http.Request {
	request := callback(id, "{}")
	request.Header.Set("Xcron-Report-Url", "http://unsigned.invalid/v1/reports/"+id+"."+token)
	return request
}

func logAndWait(ctx context.Context, run *xcron.Run) error {
	run.Logf("fence %d", run.Fence())
	time.Sleep(25 * time.Second)
	return ctx.Err()
}

func TestAJobOutlivesItsRequest(t *testing.T) {
	final := new(jobNodes).run(t, logAndWait)

	equal(t, final.Status, "succeeded")
	equal(t, final.Output, "fence 7\n")
}

func TestReportsGoOnlyToTheClientsNodes(t *testing.T) {
	equal(t, new(jobNodes).run(t, succeed).url, "http://one.invalid/v1/reports/run.first")
}

func TestAPanicIsReportedAfterTheLog(t *testing.T) {
	final := new(jobNodes).run(t, func(_ context.Context, run *xcron.Run) error {
		run.Log(strings.Repeat("账本\n", 10_000))
		panic("locked")
	})

	equal(t, final.Message, "panic: locked")
	contains(t, final.Output, "账本\npanic: locked\n")
	contains(t, final.Output, "job_test.go")
	equal(t, len(final.Output) <= 16<<10, true)
}

func TestAnAbnormalEndFailsTheJob(t *testing.T) {
	exits := func(context.Context, *xcron.Run) error {
		runtime.Goexit()
		return nil
	}
	returnsNilPointer := func(context.Context, *xcron.Run) error { return (*xcron.APIError)(nil) }
	failsAtLength := func(context.Context, *xcron.Run) error { return errors.New(strings.Repeat("账\xff", 9000)) }

	for _, handler := range []xcron.Handler{exits, returnsNilPointer, failsAtLength} {
		final := new(jobNodes).run(t, handler)

		equal(t, final.Status, "failed")
		equal(t, len(final.Message) <= 1<<10, true)
	}
}

func TestInvalidProgressDoesNotLoseTheReport(t *testing.T) {
	final := new(jobNodes).run(t, func(_ context.Context, run *xcron.Run) error {
		run.Progress(math.Inf(1), "")
		run.Progress(math.NaN(), "0 of 0")
		return nil
	})

	equal(t, final.Message, "0 of 0")
}

func TestAClaimAndAResultAreRepeatedUntilAccepted(t *testing.T) {
	tries := map[string]int{}
	nodes := jobNodes{respond: func(_ *http.Request, report message) (int, string) {
		tries[report.Status]++
		if tries[report.Status] < 10 {
			return 503, ""
		}
		return 0, ""
	}}

	nodes.run(t, succeed)

	equal(t, tries, map[string]int{"running": 10, "succeeded": 10})
}

func TestARepeatedCallbackRedirectsTheReports(t *testing.T) {
	final := new(jobNodes).run(t, logAndWait, func(t *testing.T, receiver *xcron.Receiver) {
		equal(t, send(receiver, jobCallback("run", "second")).Code, 202)
	})

	contains(t, final.url, "run.second")
}

func TestAJobBeyondTheLimitCanStartLater(t *testing.T) {
	new(jobNodes).run(t, logAndWait, func(t *testing.T, receiver *xcron.Receiver) {
		equal(t, send(receiver, jobCallback("other", "first")).Code, 429)
		time.Sleep(time.Minute)
		equal(t, send(receiver, jobCallback("other", "first")).Code, 202)
	})
}

func TestUnchangedOutputIsRepeated(t *testing.T) {
	var nodes jobNodes
	final := nodes.run(t, logAndWait)

	update := message{Output: "fence 7\n", Lines: 1, Claimant: final.Claimant, url: final.url + "/output"}
	equal(t, nodes.updates, []message{update, update, update})
}

func TestConcurrentLinesShareUpdates(t *testing.T) {
	var nodes jobNodes
	final := nodes.run(t, func(_ context.Context, run *xcron.Run) error {
		var writers sync.WaitGroup
		for range 4 {
			writers.Go(func() {
				for range 90 {
					run.Log("line")
					time.Sleep(100 * time.Millisecond)
				}
			})
		}
		writers.Wait()
		return nil
	})

	equal(t, len(nodes.updates), 3)
	equal(t, final.Output, strings.Repeat("line\n", 360))
}

func TestOutputPausesAfterARefusal(t *testing.T) {
	nodes := jobNodes{respond: func(_ *http.Request, received message) (int, string) {
		if received.Status == "" {
			return 404, ""
		}
		return 0, ""
	}}

	equal(t, nodes.run(t, logAndWait).Status, "succeeded")
	equal(t, len(nodes.updates), 1)
}

func TestHungOutputMovesToTheNextNode(t *testing.T) {
	nodes := jobNodes{respond: func(request *http.Request, received message) (int, string) {
		if received.Status == "" {
			<-request.Context().Done()
		}
		return 0, ""
	}}

	equal(t, nodes.run(t, logAndWait).Status, "succeeded")
	contains(t, nodes.updates[1].url, "two.invalid")
}

func TestACancelledJobSendsOutputWhileItStops(t *testing.T) {
	nodes := jobNodes{respond: func(_ *http.Request, received message) (int, string) {
		if received.Message == "started" {
			return 200, `{"cancel": true}`
		}
		return 0, ""
	}}

	final := nodes.run(t, func(ctx context.Context, run *xcron.Run) error {
		run.Progress(0, "started")
		<-ctx.Done()
		return logAndWait(ctx, run)
	})

	equal(t, final.Status, "failed")
	equal(t, nodes.updates[0].Output, "fence 7\n")
}

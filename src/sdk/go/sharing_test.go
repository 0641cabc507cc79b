package xcron_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"xcron"
)

const created = `{"id": "a", "revision": 1}`

// busyClient has two creates that hang, so that it queues further ones. Use it in a bubble of synctest.
type busyClient struct {
	*xcron.Client

	mu sync.Mutex
	// sent has "single" for each later create of its own, and the number of items for each batch.
	sent []string
}

func newBusyClient(t *testing.T, sharing xcron.Sharing, onBatch, onSingle fakeNodes) *busyClient {
	busy := &busyClient{}
	nodes := fakeNodes(func(request *http.Request) (int, string) {
		body := must(io.ReadAll(request.Body))
		if bytes.Contains(body, []byte(`"hangs"`)) {
			<-t.Context().Done()
			return 201, created
		}
		request.Body = io.NopCloser(bytes.NewReader(body))

		kind, respond := "single", onSingle
		var items []any
		if json.Unmarshal(body, &items) == nil {
			kind, respond = fmt.Sprint(len(items)), onBatch
		}
		busy.mu.Lock()
		busy.sent = append(busy.sent, kind)
		busy.mu.Unlock()
		return respond(request)
	})

	config := xcron.ClientConfig{Endpoints: []string{"http://one.invalid"}, Namespace: "shop", Token: "token", Transport: nodes, Sharing: sharing}
	busy.Client = must(xcron.NewClient(config))
	for range 2 {
		go busy.CreateTask(t.Context(), xcron.TaskSpec{ID: "hangs"})
	}
	synctest.Wait()
	return busy
}

func (c *busyClient) create(ctx context.Context) error {
	_, err := c.CreateTask(ctx, xcron.TaskSpec{ID: "a"})
	return err
}

func always(status int, body string) fakeNodes {
	return func(*http.Request) (int, string) { return status, body }
}

// createEach responds to a batch with a success for each item.
func createEach(request *http.Request) (int, string) {
	var items []struct{ ID string }
	must(0, json.NewDecoder(request.Body).Decode(&items))
	return 200, string(must(json.Marshal(xcron.Object{"results": items})))
}

func TestALoneCreateSendsItsOwnRequestAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var paths []string
		nodes := fakeNodes(func(request *http.Request) (int, string) {
			paths = append(paths, request.URL.Path)
			return 201, created
		})
		client := must(xcron.NewClient(xcron.ClientConfig{Transport: nodes, Sharing: xcron.SharingOn}))

		for range 3 {
			must(client.CreateTask(t.Context(), xcron.TaskSpec{ID: "a"}))
		}

		equal(t, paths, slices.Repeat([]string{"/v1/tasks"}, 3))
		equal(t, time.Since(began), 0)
	})
}

func TestEachSharedCreateGetsItsOwnResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := newBusyClient(t, xcron.SharingOn, createEach, nil)
		ids := []string{"a", "b", "c"}

		results := make([]string, len(ids))
		var calls sync.WaitGroup
		for index, id := range ids {
			calls.Go(func() { results[index] = must(client.CreateTask(t.Context(), xcron.TaskSpec{ID: id})).ID })
		}
		calls.Wait()

		equal(t, results, ids)
		equal(t, client.sent, []string{"3"})
	})
}

func TestASharedRequestHasTheClientsTokenAndNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen []string
		client := newBusyClient(t, xcron.SharingOn, func(request *http.Request) (int, string) {
			seen = []string{request.Header.Get("Authorization"), request.URL.RequestURI()}
			return createEach(request)
		}, nil)

		equal(t, client.create(t.Context()), nil)
		equal(t, seen, []string{"Bearer token", "/v1/tasks:batch?namespace=shop"})
	})
}

func TestSharedRequestsFitThroughADefaultNginx(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := newBusyClient(t, xcron.SharingOn, func(request *http.Request) (int, string) {
			if request.ContentLength > 1<<20 {
				t.Errorf("a batch has %d bytes", request.ContentLength)
			}
			return createEach(request)
		}, nil)

		// The task is as long as a shared one can be.
		task := xcron.TaskSpec{ID: "a", Name: "n"}
		task.Name += strings.Repeat("n", 8<<10-len(must(json.Marshal(task))))

		var calls sync.WaitGroup
		for range 150 {
			calls.Go(func() { must(client.CreateTask(t.Context(), task)) })
		}
		calls.Wait()
	})
}

func TestSomeCreatesAreNeverShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := newBusyClient(t, xcron.SharingOn, createEach, always(201, created))

		must(client.CreateTask(t.Context(), xcron.TaskSpec{}))
		must(client.CreateTask(t.Context(), xcron.TaskSpec{ID: "a", Period: xcron.Object{"unit": "day"}}))
		must(client.CreateTask(t.Context(), xcron.TaskSpec{ID: "a", Name: strings.Repeat("n", 9000)}))
		must(client.CreateTask(t.Context(), xcron.TaskSpec{ID: "a"}, xcron.Param("dry_run", "true")))

		equal(t, client.sent, slices.Repeat([]string{"single"}, 4))
	})
}

func TestACustomTransportSharesOnlyIfAsked(t *testing.T) {
	for _, sharing := range []xcron.Sharing{xcron.SharingAutomatic, xcron.SharingOff} {
		synctest.Test(t, func(t *testing.T) {
			client := newBusyClient(t, sharing, createEach, always(201, created))

			equal(t, client.create(t.Context()), nil)
			equal(t, client.sent, []string{"single"})
		})
	}
}

func TestACreateThatIsCancelledInTheQueueIsNeverSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := newBusyClient(t, xcron.SharingOn, createEach, nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()

		err := client.create(ctx)
		time.Sleep(time.Second)

		equal(t, err, context.DeadlineExceeded)
		equal(t, client.sent, nil)
	})
}

func TestCancellingASentCreateLeavesOnlyThatOneInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		client := newBusyClient(t, xcron.SharingOn, func(request *http.Request) (int, string) {
			cancel()
			time.Sleep(time.Second)
			return createEach(request)
		}, nil)

		cancelled := make(chan error)
		go func() { cancelled <- client.create(ctx) }()
		synctest.Wait()
		other := client.create(t.Context())
		err := <-cancelled

		equal(t, other, nil)
		equal(t, errors.Is(err, xcron.ErrUnknownOutcome) && errors.Is(err, context.Canceled), true)
		equal(t, client.sent, []string{"2"})
	})
}

func TestARefusalIsInDoubtOnlyIfTheSharedAttemptWas(t *testing.T) {
	for _, test := range []struct {
		name      string
		onBatch   fakeNodes
		isInDoubt bool
	}{
		{"a lost response", always(502, ""), true},
		{"a missing result", always(200, `{"results": []}`), true},
		{"an empty result", always(200, `{"results": [{}]}`), true},
		{"an item in doubt", always(200, `{"results": [{"problem": {"code": "unknown", "certainty": "unknown"}}]}`), true},
		{"a refused item", always(200, `{"results": [{"problem": `+conflict+`}]}`), false},
		{"a refused batch", always(409, conflict), false},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				err := newBusyClient(t, xcron.SharingOn, test.onBatch, always(409, conflict)).create(t.Context())

				contains(t, err, "id_taken")
				equal(t, errors.Is(err, xcron.ErrUnknownOutcome), test.isInDoubt)
			})
		})
	}
}

func TestUnderARateLimitTheSharedRequestIsTheFirstAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limited := always(429, `{"status": 429, "code": "too_many_requests", "certainty": "not_done", "retry": "after"}`)
		client := newBusyClient(t, xcron.SharingOn, limited, limited)

		contains(t, client.create(t.Context()), "too_many_requests")
		equal(t, client.sent, []string{"1", "single", "single", "single", "single"})
	})
}

func TestAProxyThatBlocksBatchesGetsOneAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := newBusyClient(t, xcron.SharingOn, always(403, "forbidden"), always(201, created))

		for _, pause := range []time.Duration{0, 0, time.Minute} {
			time.Sleep(pause)
			equal(t, client.create(t.Context()), nil)
		}

		equal(t, client.sent, []string{"1", "single", "single", "1", "single"})
	})
}

// serveNode runs a node that keeps its data, and returns once it is ready.
func serveNode(t *testing.T, address, folder string) *exec.Cmd {
	program := cmp.Or(os.Getenv("XCRON_BIN"), "xcron")
	node := exec.Command(program, "serve", "--listen", address, "--data", folder, "--until-stdin-ends")
	node.Env = []string{}
	must(node.StdinPipe())
	must(0, node.Start())
	t.Cleanup(func() {
		node.Process.Kill()
		node.Wait()
	})

	client := must(xcron.NewClient(xcron.ClientConfig{Endpoints: []string{"http://" + address}}))
	for range 60 {
		if client.Do(t.Context(), http.MethodGet, "/readyz", nil, nil) == nil {
			return node
		}
	}
	t.Fatal("the node did not start")
	return nil
}

func TestAKilledNodeLosesAndRepeatsNoSharedCreate(t *testing.T) {
	const callers = 32
	const createsEach = 20

	free := must(net.Listen("tcp", "127.0.0.1:0"))
	address := free.Addr().String()
	free.Close()
	folder := t.TempDir()
	node := serveNode(t, address, folder)
	client := must(xcron.NewClient(xcron.ClientConfig{Endpoints: []string{"http://" + address}}))

	var acknowledged atomic.Int32
	isHalfDone := make(chan struct{})
	var calls sync.WaitGroup
	for caller := range callers {
		calls.Go(func() {
			for number := 0; number < createsEach && t.Context().Err() == nil; {
				id := fmt.Sprint(caller, "-", number)
				task := xcron.TaskSpec{ID: id, Schedule: xcron.After(time.Hour), Callback: xcron.Callback{URL: "http://" + address}}
				_, err := client.CreateTask(t.Context(), task)
				if problem, isResponse := errors.AsType[*xcron.APIError](err); isResponse && problem.Retry == "never" {
					t.Errorf("%s: %v", id, err)
				} else if err != nil {
					continue
				}

				number++
				if acknowledged.Add(1) == callers*createsEach/2 {
					node.Process.Kill()
					close(isHalfDone)
				}
			}
		})
	}
	<-isHalfDone
	node.Wait()
	serveNode(t, address, folder)
	calls.Wait()

	var page struct{ Tasks []struct{ Revision int } }
	equal(t, client.Do(t.Context(), http.MethodGet, "/v1/tasks?page_size=1000", nil, &page), nil)
	equal(t, page.Tasks, slices.Repeat(page.Tasks[:1], callers*createsEach))
	equal(t, page.Tasks[0].Revision, 1)
}

package xcron_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"xcron"
)

const conflict = `{"status": 409, "code": "id_taken", "detail": "taken", "certainty": "not_done", "retry": "never"}`

func TestAWriteFailsOverWithTheSameKey(t *testing.T) {
	var keys []string
	client := fakeClient(func(request *http.Request) (int, string) {
		keys = append(keys, request.Header.Get("Idempotency-Key"))
		if request.URL.Host == "one.invalid" {
			return 502, ""
		}
		return 201, `{"id": "new", "field_of_a_later_release": 1}`
	})

	equal(t, must(client.CreateTask(t.Context(), xcron.TaskSpec{})).ID, "new")
	equal(t, keys, []string{keys[0], keys[0]})
	equal(t, keys[0] == "", false)
}

func TestARefusalDoesNotEndAnEarlierDoubt(t *testing.T) {
	client := fakeClient(func(request *http.Request) (int, string) {
		if request.URL.Host == "one.invalid" {
			return 502, ""
		}
		return 409, conflict
	})

	_, afterDoubt := client.CreateTask(t.Context(), xcron.TaskSpec{})
	_, alone := client.CreateTask(t.Context(), xcron.TaskSpec{})

	equal(t, errors.Is(afterDoubt, xcron.ErrUnknownOutcome), true)
	equal(t, errors.Is(alone, xcron.ErrUnknownOutcome), false)
}

func TestAWriteWithoutAConnectionIsNotInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refuse := func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("refused") }
		config := xcron.ClientConfig{Endpoints: []string{"http://one.invalid"}, Transport: &http.Transport{DialContext: refuse}}

		_, err := must(xcron.NewClient(config)).CreateTask(t.Context(), xcron.TaskSpec{})

		contains(t, err, "refused")
		equal(t, errors.Is(err, xcron.ErrUnknownOutcome), false)
	})
}

func TestDoDoesNotRepeatAWriteInDoubt(t *testing.T) {
	requests := 0
	client := fakeClient(func(*http.Request) (int, string) {
		requests++
		return 504, ""
	})

	err := client.Do(t.Context(), http.MethodPost, "/v1/channels/chat/test", nil, nil)

	equal(t, errors.Is(err, xcron.ErrUnknownOutcome), true)
	equal(t, requests, 1)
}

func TestThe404OfAProxyIsNotAMissingTask(t *testing.T) {
	client := fakeClient(func(*http.Request) (int, string) { return 404, "<html>" })

	_, err := client.GetTask(t.Context(), "task")

	contains(t, err, "404")
	equal(t, errors.Is(err, xcron.ErrNotFound), false)
}

func TestAnItemWithoutAResultIsInDoubt(t *testing.T) {
	client := fakeClient(func(*http.Request) (int, string) { return 200, `{"results": []}` })

	results := must(client.Batch(t.Context(), []xcron.BatchItem{{Delete: "task"}}))

	equal(t, errors.Is(results[0].Err, xcron.ErrUnknownOutcome), true)
}

func TestOnlyScopedRoutesGetTheNamespace(t *testing.T) {
	type parameter struct{ Name, In string }
	var document struct {
		Paths map[string]map[string]struct{ Parameters []parameter }
	}
	equal(t, json.Unmarshal(must(os.ReadFile("../../../doc/openapi.json")), &document), nil)

	for path, operations := range document.Paths {
		for method, operation := range operations {
			isScoped := slices.Contains(operation.Parameters, parameter{Name: "namespace", In: "query"})
			client := fakeClient(func(request *http.Request) (int, string) {
				if strings.HasPrefix(path, "/v1/") && request.URL.Query().Has("namespace") != isScoped {
					t.Errorf("%s %s takes a namespace: %v", method, path, isScoped)
				}
				return 200, ""
			})
			equal(t, client.Do(t.Context(), strings.ToUpper(method), path, nil, nil), nil)
		}
	}
}

func TestConcurrentCallersKeepTheirConnections(t *testing.T) {
	const callers = 16
	const rounds = 10

	var addresses sync.Map
	var connections atomic.Int32
	var arrived atomic.Pointer[sync.WaitGroup]
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if _, isKnown := addresses.Swap(request.RemoteAddr, true); !isKnown {
			connections.Add(1)
		}
		arrived.Load().Done()
		arrived.Load().Wait()
		io.WriteString(w, "{}")
	}))
	defer server.Close()
	client := must(xcron.NewClient(xcron.ClientConfig{Endpoints: []string{server.URL}, Timeout: time.Minute}))

	for range rounds {
		arrived.Store(new(sync.WaitGroup))
		arrived.Load().Add(callers)

		var calls sync.WaitGroup
		for range callers {
			calls.Go(func() { must(client.GetTask(t.Context(), "task")) })
		}
		calls.Wait()
	}

	equal(t, connections.Load() < callers*rounds/2, true)
}

func TestTimesAreRoundedUp(t *testing.T) {
	instant := time.Date(2100, 1, 1, 8, 0, 0, 1, time.FixedZone("", 8*3600))
	schedules := []xcron.Schedule{xcron.After(0), xcron.After(time.Microsecond), xcron.At(instant)}

	equal(t, string(must(json.Marshal(schedules))), `[{"after":"0ms"},{"after":"1ms"},{"at":"2100-01-01T00:00:00.001Z"}]`)
}

func TestABadEndpointIsRefusedWithoutItsPassword(t *testing.T) {
	for _, endpoint := range []string{"", "one.invalid:8000", "http://me:hidden@one.invalid", "http://one.invalid?hidden"} {
		_, err := xcron.NewClient(xcron.ClientConfig{Endpoints: []string{endpoint}})

		contains(t, err, "must start with http://")
		equal(t, strings.Contains(err.Error(), "hidden"), false)
	}
}

package xcron_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"xcron"
)

// secret is the key "key".
const secret = "whsec_a2V5"

var quiet = slog.New(slog.DiscardHandler)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func contains(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Fatalf("%q is not in: %v", want, got)
	}
}

// fakeNodes responds to a client's requests without a network, so that tests can use a simulated clock.
type fakeNodes func(*http.Request) (status int, body string)

func (respond fakeNodes) RoundTrip(request *http.Request) (*http.Response, error) {
	status, body := respond(request)
	return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(body))}, request.Context().Err()
}

func fakeClient(nodes fakeNodes) *xcron.Client {
	endpoints := []string{"http://one.invalid", "http://two.invalid"}
	return must(xcron.NewClient(xcron.ClientConfig{Endpoints: endpoints, Namespace: "shop", Transport: nodes}))
}

// callback is a signed request for the handler "work".
func callback(id, body string) *http.Request {
	timestamp := fmt.Sprint(time.Now().Unix())
	mac := hmac.New(sha256.New, []byte("key"))
	fmt.Fprintf(mac, "%s.%s.%s", id, timestamp, body)

	request := httptest.NewRequest(http.MethodPost, "/xcron/work", strings.NewReader(body))
	request.Header = http.Header{
		"Webhook-Id":        {id},
		"Webhook-Timestamp": {timestamp},
		"Webhook-Signature": {"v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))},
		"Xcron-Namespace":   {"shop"},
		"Xcron-Task-Id":     {"task"},
		"Xcron-Due":         {"2100-01-01T00:00:00Z"},
		"Xcron-Attempt":     {"1"},
		"Xcron-Generation":  {"2"},
	}
	return request
}

func send(receiver http.Handler, request *http.Request) *httptest.ResponseRecorder {
	response := httptest.NewRecorder()
	receiver.ServeHTTP(response, request)
	return response
}

func newReceiver(nodes fakeNodes, handler xcron.Handler) *xcron.Receiver {
	// The first secret is not used, as during a rotation.
	config := xcron.Config{Secret: "whsec_b2xk\n" + secret, Logger: quiet, MaxJobs: 1, BatchConcurrency: 2}

	receiver := must(xcron.NewReceiver(fakeClient(nodes), config))
	receiver.Handle("work", handler)
	return receiver
}

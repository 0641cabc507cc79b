package xcron

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

const defaultTimeout = 10 * time.Second

// ClientConfig says how to reach xcron. The zero value reads the environment.
type ClientConfig struct {
	// Endpoints are the URLs of the nodes. Default: the comma-separated XCRON_API, or else http://127.0.0.1:8000.
	Endpoints []string
	// Token is an API token. Default: XCRON_TOKEN.
	Token string
	// Namespace is the namespace of all requests. Default: XCRON_NAMESPACE.
	Namespace string
	// Timeout limits each attempt of a request. Default: 10 seconds. The context limits the whole call.
	Timeout time.Duration
	// Transport sends the requests. The default also trusts the certificates in XCRON_CA_FILE.
	Transport http.RoundTripper
	// Sharing says whether concurrent creates may share a request. Default: [SharingAutomatic].
	Sharing Sharing
}

// Client calls xcron's API, with retries and failover between the nodes.
//
// CreateTask, PutTask, GetTask, DeleteTask and Batch try every node, and then retry four times. Check their errors in
// this order:
//
//   - [ErrUnknownOutcome]: the write may have been applied. Repeat it with the same task id or [IdempotencyKey].
//   - [ErrNotFound]: xcron has no such task.
//   - [*APIError]: the request was refused. Its Code names the problem, which the manual's reference/problems.md explains.
type Client struct {
	config  ClientConfig
	retries int
	// current is the index of the endpoint that requests try first.
	current *atomic.Int64
	// creates is nil unless concurrent creates share requests.
	creates *createQueue
}

// NewClient checks the configuration. It sends no request.
func NewClient(config ClientConfig) (*Client, error) {
	endpoints := config.Endpoints
	if len(endpoints) == 0 {
		endpoints = strings.Split(cmp.Or(os.Getenv("XCRON_API"), "http://127.0.0.1:8000"), ",")
	}

	config.Endpoints = nil
	for _, endpoint := range endpoints {
		base, err := parseBaseURL(endpoint)
		if err != nil {
			return nil, fmt.Errorf("xcron: a node's URL %w", err)
		}
		config.Endpoints = append(config.Endpoints, base)
	}

	config.Token = strings.TrimSpace(cmp.Or(config.Token, os.Getenv("XCRON_TOKEN")))
	config.Namespace = cmp.Or(config.Namespace, os.Getenv("XCRON_NAMESPACE"))
	config.Timeout = cmp.Or(config.Timeout, defaultTimeout)
	if !isPrintableWord(config.Token) {
		return nil, errors.New("xcron: the token must be one word of ASCII")
	}
	if config.Timeout < time.Millisecond {
		return nil, errors.New("xcron: ClientConfig.Timeout must be at least a millisecond")
	}

	if config.Transport == nil {
		transport, err := newTransport(os.Getenv("XCRON_CA_FILE"))
		if err != nil {
			return nil, fmt.Errorf("xcron: XCRON_CA_FILE: %w", err)
		}
		config.Transport = transport
	}

	client := &Client{config: config, retries: 4, current: new(atomic.Int64)}
	if config.sharesCreates() {
		client.creates = &createQueue{client: client}
	}
	return client, nil
}

// parseBaseURL removes trailing slashes. Its error leaves the URL out, because that may contain a password.
func parseBaseURL(text string) (string, error) {
	text = strings.TrimRight(strings.TrimSpace(text), "/")
	parsed, err := url.Parse(text)

	isHTTP := err == nil && (parsed.Scheme == "http" || parsed.Scheme == "https")
	if !isHTTP || parsed.Hostname() == "" || strings.ContainsAny(text, "@?# ") {
		return "", errors.New("must start with http:// or https:// and a host, and have no user name, query or fragment")
	}
	return text, nil
}

func newTransport(caFile string) (*http.Transport, error) {
	transport := &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         (&net.Dialer{Timeout: 3 * time.Second}).DialContext,
		TLSHandshakeTimeout: 10 * time.Second,
		IdleConnTimeout:     30 * time.Second,
		// With Go's default of two, concurrent callers would open a connection for nearly every request.
		MaxIdleConnsPerHost: 256,
	}
	if caFile == "" {
		return transport, nil
	}

	certificates, err := os.ReadFile(caFile)
	if err != nil {
		return nil, err
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		return nil, err
	}
	if !roots.AppendCertsFromPEM(certificates) {
		return nil, fmt.Errorf("%s has no PEM certificate", caFile)
	}

	transport.TLSClientConfig = &tls.Config{RootCAs: roots}
	return transport, nil
}

// with returns a client with other limits, which shares the connections and the current node.
func (c *Client) with(timeout time.Duration, retries int) *Client {
	derived := *c
	derived.config.Timeout = timeout
	derived.retries = retries
	derived.creates = nil
	return &derived
}

// RequestOption adds a header or a query parameter to a request.
type RequestOption func(header http.Header, query url.Values)

// IdempotencyKey lets you repeat a write in a later call. Within one call, the client uses a random key.
func IdempotencyKey(key string) RequestOption {
	return withHeader("Idempotency-Key", key)
}

// IfMatch applies a write only if the task has this revision.
func IfMatch(revision int64) RequestOption {
	return withHeader("If-Match", fmt.Sprintf(`"%d"`, revision))
}

// Param sets a query parameter, as in Param("revive", "true").
func Param(name, value string) RequestOption {
	return func(_ http.Header, query url.Values) { query.Set(name, value) }
}

func withHeader(name, value string) RequestOption {
	return func(header http.Header, _ url.Values) { header.Set(name, value) }
}

// Do calls any JSON route of the API. It encodes body and decodes the response into result, unless they are nil.
// Send durations as [Duration].
// A write is not retried once a node may have applied it, because not every route is safe to repeat.
func (c *Client) Do(ctx context.Context, method, path string, body, result any, options ...RequestOption) error {
	return c.send(ctx, &call{method: method, path: path, body: body, result: result}, options...)
}

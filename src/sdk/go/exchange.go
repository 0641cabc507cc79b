package xcron

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	responseBytesMax = 128 << 20
	// With a longer Retry-After, the caller gets the error instead of waiting.
	retryAfterMax = 30 * time.Second
)

// unscoped matches the routes that take no namespace. A test compares it with the OpenAPI document.
var unscoped = regexp.MustCompile(`^((PUT|PATCH) /v1/namespaces/|POST /v1/clock/|` +
	`\w+ /v1/(activity|audit|backup|cluster|default-quota|limits|reports|whoami)\b)`)

// call is one API call, from its first attempt to its result.
type call struct {
	method string
	path   string
	body   any
	// content is the encoded body. A caller may set it in place of body.
	content []byte
	result  any
	// isIdempotent allows another attempt after a node may have applied the write.
	isIdempotent bool

	target string
	header http.Header
	// isInDoubt means that a failed attempt may have been applied.
	isInDoubt bool
	// failure is set if the call's first attempt was part of a shared request.
	failure *failedAttempt
}

type failedAttempt struct {
	endpoint int64
	err      error
}

// prepare encodes the call once, because an idempotency key deduplicates only identical requests.
func (c *call) prepare(options ...RequestOption) error {
	target, err := url.Parse(c.path)
	if err != nil || !strings.HasPrefix(c.path, "/") {
		return errors.New("xcron: a path must look like /v1/tasks")
	}

	query := url.Values{}
	c.header = http.Header{"User-Agent": {"xcron-go"}}
	if c.isIdempotent {
		c.header.Set("Idempotency-Key", randomID())
	}
	for _, option := range options {
		option(c.header, query)
	}

	own, err := url.ParseQuery(target.RawQuery)
	if err != nil {
		return fmt.Errorf("xcron: the path's query: %w", err)
	}
	maps.Copy(query, own)
	target.RawQuery = query.Encode()
	c.target = target.RequestURI()

	if c.body != nil {
		c.content, err = encodeJSON(c.body)
	}
	if c.content != nil {
		c.header.Set("Content-Type", "application/json")
	}
	return err
}

// encodeJSON leaves <, > and & alone, because their escapes would count six times towards size limits.
func encodeJSON(value any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)

	if err := encoder.Encode(value); err != nil {
		return nil, fmt.Errorf("xcron: %w", err)
	}
	return bytes.TrimSpace(buffer.Bytes()), nil
}

// prepare adds the client's token and namespace to the call's options, and prepares it.
func (c *Client) prepare(call *call, options ...RequestOption) error {
	var defaults []RequestOption
	if c.config.Token != "" {
		defaults = append(defaults, withHeader("Authorization", "Bearer "+c.config.Token))
	}
	if c.config.Namespace != "" && strings.HasPrefix(call.path, "/v1/") && !unscoped.MatchString(call.method+" "+call.path) {
		defaults = append(defaults, Param("namespace", c.config.Namespace))
	}
	return call.prepare(append(defaults, options...)...)
}

func (c *Client) send(ctx context.Context, call *call, options ...RequestOption) error {
	if err := c.prepare(call, options...); err != nil {
		return err
	}
	if err := c.retry(ctx, call); err != nil {
		return call.explain(ctx, err)
	}
	return nil
}

// explain adds to the call's last error that the context has ended, or that the write may have been applied.
func (c *call) explain(ctx context.Context, err error) error {
	if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		err = fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	if c.isInDoubt && c.method != http.MethodGet {
		err = fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	return err
}

// retry tries every node at once after a node's fault, and then backs off.
func (c *Client) retry(ctx context.Context, call *call) error {
	endpoint := c.current.Load()
	untried := len(c.config.Endpoints) - 1
	retries := 0

	var err error
	if call.failure == nil {
		err = c.attempt(ctx, endpoint, call)
	} else {
		endpoint = call.failure.endpoint
		err = call.failure.err
	}

	for ; ; err = c.attempt(ctx, endpoint, call) {
		if err == nil || ctx.Err() != nil || isPermanent(err) {
			return err
		}

		var response *APIError
		isNodeFault := !errors.As(err, &response) || response.Status >= 500
		if isNodeFault {
			endpoint = c.failOver(endpoint)
		}

		if call.isInDoubt && !call.isIdempotent && call.method != http.MethodGet {
			return err
		}
		if isNodeFault && untried > 0 {
			untried--
			continue
		}

		pause := backoff(retries)
		if response != nil {
			pause = max(pause, response.RetryAfter)
		}
		if retries == c.retries || pause > retryAfterMax || !sleep(ctx, pause) {
			return err
		}
		retries++
	}
}

// failOver returns the next endpoint. Concurrent failures of one node advance the shared index only once.
func (c *Client) failOver(failed int64) int64 {
	next := (failed + 1) % int64(len(c.config.Endpoints))
	c.current.CompareAndSwap(failed, next)
	return next
}

// backoff grows to two seconds, with jitter so that clients do not all retry together.
func backoff(retries int) time.Duration {
	half := min(100*time.Millisecond<<min(retries, 4), time.Second)
	return half + rand.N(half)
}

// attempt sends a prepared call to one node.
func (c *Client) attempt(ctx context.Context, endpoint int64, call *call) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.config.Timeout)
	defer cancel()

	var isTraced atomic.Bool
	var connections atomic.Int32
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { isTraced.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { connections.Add(1) },
	})

	origin := c.config.Endpoints[endpoint]
	request, err := http.NewRequestWithContext(ctx, call.method, origin+call.target, bytes.NewReader(call.content))
	if err != nil {
		return err
	}
	request.Header = call.header.Clone()

	// An http.Client would follow redirects, and put the secret URL of a job's reports into its errors.
	response, err := c.config.Transport.RoundTrip(request)
	if err != nil {
		if connections.Load() > 0 || !isTraced.Load() {
			call.isInDoubt = true
		}
		return fmt.Errorf("xcron: no response from %s: %w", origin, err)
	}
	defer response.Body.Close()

	err = readResponse(response, call.result)

	var refusal *APIError
	isCertain := err == nil || errors.As(err, &refusal) && refusal.Certainty == "not_done"
	// The transport repeats a request by itself if a reused connection breaks, and the first copy may have arrived.
	if !isCertain || connections.Load() > 1 {
		call.isInDoubt = true
	}
	return err
}

func readResponse(response *http.Response, result any) error {
	body, err := io.ReadAll(http.MaxBytesReader(nil, response.Body, responseBytesMax))
	if err != nil {
		return fmt.Errorf("xcron: reading the response: %w", err)
	}
	if response.StatusCode/100 != 2 {
		return parseError(response, body)
	}
	if result == nil {
		return nil
	}

	// A float64 would round the large ids in a callback's body.
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.UseNumber()
	if err := decoder.Decode(result); err != nil {
		return fmt.Errorf("xcron: decoding the response: %w", err)
	}
	return nil
}

func parseError(response *http.Response, body []byte) *APIError {
	status := response.StatusCode

	var problem APIError
	if json.Unmarshal(body, &problem) != nil || problem.Code == "" || problem.Certainty == "" {
		// A proxy's page is left out, because it may quote the secret URL of a job's reports.
		problem = APIError{Status: status, Detail: http.StatusText(status), Certainty: "not_done", Retry: "never"}
		if status >= 500 || status == http.StatusRequestTimeout {
			problem.Certainty = "unknown"
			problem.Retry = "after"
		} else if status == http.StatusTooManyRequests {
			problem.Retry = "after"
		}
	}

	problem.RetryAfter = headerSeconds(response.Header, "Retry-After")
	return &problem
}

// headerSeconds returns 0 unless the header is a positive number of seconds.
func headerSeconds(header http.Header, name string) time.Duration {
	seconds, err := strconv.ParseFloat(header.Get(name), 64)
	if err == nil && seconds > 0 {
		return time.Duration(min(seconds, 1e9) * float64(time.Second))
	}
	return 0
}

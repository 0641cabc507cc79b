package xcron

// Concurrent creates share batch requests, because a separate request costs far more CPU than an item of a batch.
//
// A create sends its own request while fewer than aloneMax creates are in flight. Otherwise it queues, and the queue
// leaves as one batch when that number falls below aloneMax, when it is full, or after gatherMax. For example, of ten
// creates that start together, two go alone, and eight follow in a batch once the first has ended.
//
// Only the first attempt is shared. If that fails, each create continues alone, with its own retries and errors.

import (
	"context"
	"errors"
	"net/http"
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	// aloneMax is how many concurrent callers never wait for each other. For more, one batch at a time is faster.
	aloneMax = 2
	// gatherMax limits how long a slow request holds back the queue.
	gatherMax = 10 * time.Millisecond

	// A full queue leaves at once, so that the node works on one batch while many callers prepare the next.
	sharedItemsMax = 128
	// A queue of sharedBytesMax is full, so that its request stays below the 1 MiB that nginx accepts by default.
	sharedBytesMax = 512 << 10
	// A create that is longer than itemBytesMax gets its own request.
	itemBytesMax = 8 << 10

	// blockedFor is how long creates go alone after a proxy has blocked a batch.
	blockedFor = time.Minute
)

// Sharing says whether concurrent calls of [Client.CreateTask] may share a request.
type Sharing int

const (
	// SharingAutomatic shares requests, unless the timeout is below its default or the transport is not an
	// [http.Transport]. A shared request waits for its slowest item, and carries no values of its callers' contexts.
	SharingAutomatic Sharing = iota
	// SharingOn shares requests with any timeout and transport.
	SharingOn
	// SharingOff gives each call its own request.
	SharingOff
)

func (config *ClientConfig) sharesCreates() bool {
	if config.Sharing != SharingAutomatic {
		return config.Sharing == SharingOn
	}
	_, isStandard := config.Transport.(*http.Transport)
	return isStandard && config.Timeout >= defaultTimeout
}

// sharedCreate is a create that is queued, or part of a batch. Its outcome is set before done is closed.
type sharedCreate struct {
	content []byte
	done    chan struct{}

	// result is nil if the create must continue alone.
	result *WriteResult
	// failure is the batch's attempt, if that counts as the create's first.
	failure   *failedAttempt
	isInDoubt bool
}

// createQueue decides which creates of a client go alone, and sends the others in batches.
type createQueue struct {
	client *Client

	mu sync.Mutex
	// inFlight counts the creates that have left, alone or in batches.
	inFlight     int
	waiting      []*sharedCreate
	waitingBytes int
	gatherTimer  *time.Timer
	hasSucceeded bool
	blockedUntil time.Time
}

// create sends a call whose content is a task with an id.
func (q *createQueue) create(ctx context.Context, call *call) (*WriteResult, error) {
	if len(call.content) > itemBytesMax || ctx.Err() != nil {
		return fetch[WriteResult](ctx, q.client, call, nil)
	}

	shared := q.enqueue(call.content)
	if shared == nil {
		defer q.endRequest(1)
		return fetch[WriteResult](ctx, q.client, call, nil)
	}

	select {
	case <-shared.done:
	case <-ctx.Done():
		call.isInDoubt = !q.withdraw(shared)
		return nil, call.explain(ctx, ctx.Err())
	}
	if shared.result != nil {
		return shared.result, nil
	}

	call.failure = shared.failure
	call.isInDoubt = shared.isInDoubt
	return fetch[WriteResult](ctx, q.client, call, nil)
}

// enqueue returns nil if the caller should send its own request, and then call endRequest.
func (q *createQueue) enqueue(content []byte) *sharedCreate {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.inFlight < aloneMax || time.Now().Before(q.blockedUntil) {
		q.inFlight++
		return nil
	}

	shared := &sharedCreate{content: content, done: make(chan struct{})}
	q.waiting = append(q.waiting, shared)
	q.waitingBytes += len(content)

	if len(q.waiting) >= sharedItemsMax || q.waitingBytes >= sharedBytesMax {
		q.flush()
	} else if q.gatherTimer == nil {
		q.gatherTimer = time.AfterFunc(gatherMax, q.flushOverdue)
	}
	return shared
}

// withdraw removes a create from the queue, and returns false if it has already left in a batch.
func (q *createQueue) withdraw(shared *sharedCreate) bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	index := slices.Index(q.waiting, shared)
	if index < 0 {
		return false
	}
	q.waiting = slices.Delete(q.waiting, index, index+1)
	q.waitingBytes -= len(shared.content)
	return true
}

func (q *createQueue) endRequest(creates int) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.inFlight -= creates
	if q.inFlight < aloneMax {
		q.flush()
	}
}

func (q *createQueue) flushOverdue() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flush()
}

// flush starts a batch with any queued creates. The caller holds the lock.
func (q *createQueue) flush() {
	if q.gatherTimer != nil {
		q.gatherTimer.Stop()
		q.gatherTimer = nil
	}
	if len(q.waiting) == 0 {
		return
	}

	creates := q.waiting
	size := q.waitingBytes
	q.waiting = nil
	q.waitingBytes = 0
	q.inFlight += len(creates)

	go func() {
		q.send(creates, size)
		for _, shared := range creates {
			close(shared.done)
		}

		// The batch's callers resume first, so that their next creates can join those that are queued.
		runtime.Gosched()
		q.endRequest(len(creates))
	}()
}

// send makes one attempt at a batch, and sets the outcome of each create.
func (q *createQueue) send(creates []*sharedCreate, size int) {
	content := append(make([]byte, 0, size+len(creates)+1), '[')
	for _, shared := range creates {
		content = append(append(content, shared.content...), ',')
	}
	content[len(content)-1] = ']'

	var response batchResponse
	batch := &call{method: http.MethodPost, path: batchPath, content: content, result: &response}
	endpoint := q.client.current.Load()
	err := q.client.prepare(batch)
	if err == nil {
		// The request has no caller's context, because one cancellation must not fail the other creates.
		err = q.client.attempt(context.Background(), endpoint, batch)
	}
	q.detectProxy(err, batch.isInDoubt, response.Results != nil)

	for index, shared := range creates {
		shared.isInDoubt = batch.isInDoubt
		switch {
		case isPermanent(err):
			// One item may have caused the refusal, or a proxy may block only this route.
		case err != nil:
			shared.failure = &failedAttempt{endpoint: endpoint, err: err}
		case index >= len(response.Results):
			shared.isInDoubt = true
		case response.Results[index].Problem != nil:
			// A separate request gets the exact error, because an item's problem lacks Retry-After.
			shared.isInDoubt = batch.isInDoubt || response.Results[index].Problem.Certainty != "not_done"
		case response.Results[index].ID == "":
			shared.isInDoubt = true
		default:
			shared.result = &response.Results[index].WriteResult
		}
	}
}

// detectProxy suspends sharing if a batch's outcome suggests that a proxy blocks the route.
func (q *createQueue) detectProxy(err error, isInDoubt, hasResults bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if err == nil && hasResults {
		q.hasSucceeded = true
		return
	}
	if problem, isResponse := errors.AsType[*APIError](err); isResponse && problem.Code != "" {
		return
	}

	// Some proxies block a route by closing the connection. After a successful batch, that more likely means an outage.
	if err == nil || isPermanent(err) || isInDoubt && !q.hasSucceeded {
		q.blockedUntil = time.Now().Add(blockedFor)
	}
}

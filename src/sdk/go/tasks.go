package xcron

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
)

// knownFields lets a put remove these fields by omitting them. xcron would otherwise keep them.
const knownFields = "period,needs,overdue_after,retry.persistent,schedule.fixed_delay"

const batchPath = "/v1/tasks:batch"

type batchResponse struct {
	Results []struct {
		BatchResult
		Problem *APIError `json:"problem"`
	} `json:"results"`
}

// CreateTask creates a task. With an ID, repeating the call creates no second task.
//
// Concurrent calls share requests if they have an ID, no Period and no options: see [Sharing]. Each still gets its own
// result, and ends with its own context.
func (c *Client) CreateTask(ctx context.Context, task TaskSpec, options ...RequestOption) (*WriteResult, error) {
	content, err := encodeJSON(&task)
	if err != nil {
		return nil, err
	}
	create := &call{method: http.MethodPost, path: "/v1/tasks", content: content}

	// Without an id, only a request's own idempotency key makes a retry safe. A batch lacks the notes about periods.
	if c.creates == nil || task.ID == "" || task.Period != nil || len(options) > 0 {
		return fetch[WriteResult](ctx, c, create, options)
	}
	return c.creates.create(ctx, create)
}

// PutTask creates the task with this ID, or replaces its whole definition.
// If the definition comes from GetTask and has the same schedule, the task keeps its due time and does not run again.
// If the task was edited since that read, the call fails with the code "outdated".
func (c *Client) PutTask(ctx context.Context, task TaskSpec, options ...RequestOption) (*WriteResult, error) {
	// The API takes the id only in the path.
	path := taskPath(task.ID)
	task.ID = ""

	options = append([]RequestOption{withHeader("Xcron-Known-Fields", knownFields)}, options...)
	if task.readFrom != "" {
		options = append(options, withHeader("Xcron-Read-From", task.readFrom))
		options = append(options, withHeader("Xcron-Read-Revision", task.readRevision))
	}
	return fetch[WriteResult](ctx, c, &call{method: http.MethodPut, path: path, body: task}, options)
}

// GetTask reads a task. If there is none, the error matches [ErrNotFound].
func (c *Client) GetTask(ctx context.Context, id string, options ...RequestOption) (*Task, error) {
	task, err := fetch[Task](ctx, c, &call{method: http.MethodGet, path: taskPath(id)}, options)
	if err != nil {
		return nil, err
	}

	task.readFrom = id
	task.readRevision = fmt.Sprint(task.Revision)
	return task, nil
}

// DeleteTask deletes a task. No callback starts after it has returned.
func (c *Client) DeleteTask(ctx context.Context, id string, options ...RequestOption) (*DeleteResult, error) {
	return fetch[DeleteResult](ctx, c, &call{method: http.MethodDelete, path: taskPath(id)}, options)
}

// Batch creates and deletes many tasks in one request. The results are in the order of the items.
// A failed item is not retried, so check each result's Err.
func (c *Client) Batch(ctx context.Context, items []BatchItem, options ...RequestOption) ([]BatchResult, error) {
	if len(items) == 0 {
		return nil, nil
	}

	batch := &call{method: http.MethodPost, path: batchPath, body: items}
	response, err := fetch[batchResponse](ctx, c, batch, options)
	if err != nil {
		return nil, err
	}

	results := make([]BatchResult, len(items))
	for index := range results {
		if index >= len(response.Results) {
			results[index].Err = fmt.Errorf("%w: the response ended before this item", ErrUnknownOutcome)
			continue
		}

		item := response.Results[index]
		if item.Problem != nil {
			item.Err = item.Problem
			if batch.isInDoubt || item.Problem.Certainty != "not_done" {
				item.Err = fmt.Errorf("%w: %w", ErrUnknownOutcome, item.Problem)
			}
		}
		results[index] = item.BatchResult
	}
	return results, nil
}

func taskPath(id string) string {
	return "/v1/tasks/" + url.PathEscape(id)
}

// fetch sends a call that is safe to repeat, and returns its response.
func fetch[T any](ctx context.Context, client *Client, call *call, options []RequestOption) (*T, error) {
	if call.path == taskPath("") {
		return nil, errors.New("xcron: the task's id is empty")
	}

	result := new(T)
	call.result = result
	call.isIdempotent = call.method != http.MethodGet

	if err := client.send(ctx, call, options...); err != nil {
		return nil, err
	}
	return result, nil
}

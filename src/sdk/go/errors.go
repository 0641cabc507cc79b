package xcron

import (
	"errors"
	"fmt"
	"net/http"
	"time"
)

var (
	// ErrUnknownOutcome means that a write may have been applied. After any other error, it was not.
	ErrUnknownOutcome = errors.New("xcron: the write may have been applied")

	// ErrNotFound means that xcron has confirmed that the task or resource does not exist.
	ErrNotFound = errors.New("xcron: not found")

	// ErrNoTransaction means that a call was given a pool or nil instead of a transaction.
	ErrNoTransaction = errors.New("xcron: there is no transaction, so this would not commit with your writes: begin one")

	// ErrAlreadyDone means that another process has finished the run. The caller's transaction must roll back.
	ErrAlreadyDone = errors.New("xcron: the run is already done")

	// ErrWrongDatabase means that a timer's row and its callback are in different databases.
	ErrWrongDatabase = errors.New("xcron: the timer belongs to another database than the one that the App connects to. " +
		"Give each shard or tenant database its own App, with its own URL")
)

// APIError is an error response from xcron, or from a proxy in front of it.
type APIError struct {
	Status int `json:"status"`
	// Code identifies the problem, such as "id_taken". It is empty if the response did not come from xcron.
	Code   string `json:"code"`
	Detail string `json:"detail"`
	// Certainty is "not_done" or "unknown".
	Certainty string `json:"certainty"`
	// Retry is "never", "same_request" or "after".
	Retry string `json:"retry"`
	// RetryAfter is how long the response asks the caller to wait.
	RetryAfter time.Duration `json:"-"`
}

func (e *APIError) Error() string {
	if e.Code == "" {
		return fmt.Sprintf("xcron: unexpected response %d: %s", e.Status, e.Detail)
	}
	return fmt.Sprintf("xcron: %s (%d %s)", e.Detail, e.Status, e.Code)
}

// Is matches [ErrNotFound]. The 404 of a proxy does not match, because it says nothing about the task.
func (e *APIError) Is(target error) bool {
	return target == ErrNotFound && e.Status == http.StatusNotFound && e.Code != ""
}

// isRefused reports whether xcron itself has refused a request that it would refuse again.
func isRefused(err error) bool {
	var response *APIError
	return errors.As(err, &response) && response.Code != "" && response.Retry == "never"
}

// isPermanent is like isRefused, but includes the refusals of a proxy.
func isPermanent(err error) bool {
	var response *APIError
	return errors.As(err, &response) && response.Retry == "never"
}

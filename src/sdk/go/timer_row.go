package xcron

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

const (
	definitionBytesMax = 16_000
	historyMax         = 365 * 24 * time.Hour
)

// timerRow is a row of xcron_timers.
type timerRow struct {
	id string
	// token changes each time the key is scheduled, so that outdated callbacks are ignored. It is empty in a row that
	// only locks its key, and in the marker of a running handler.
	token string
	// definition is a timerDefinition as JSON.
	definition string
	dueMs      int64
	// arms counts how often the task has been replaced.
	arms int
	// checkMs is when reconcile next checks the task. 0 means that xcron may not have the task yet.
	checkMs int64
}

func newTimersTable(name string) table[timerRow] {
	return table[timerRow]{
		name:        name,
		definitions: []string{"token VARCHAR(32)", "definition TEXT", "due_ms BIGINT", "arms INTEGER", "check_ms BIGINT"},
		fields: func(row *timerRow) []any {
			return []any{&row.id, &row.token, &row.definition, &row.dueMs, &row.arms, &row.checkMs}
		},
	}
}

func (row timerRow) taskID() string {
	return fmt.Sprintf("timer-%s-%d", row.token, row.arms)
}

func (row timerRow) parse() (timerDefinition, error) {
	var definition timerDefinition
	err := json.Unmarshal([]byte(row.definition), &definition)
	return definition, err
}

func (row timerRow) hasHistory() bool {
	// A timer whose definition cannot be read has never had a task.
	definition, _ := row.parse()
	return definition.History != nil
}

func idsOf(rows []timerRow) []any {
	var ids []any
	for _, row := range rows {
		ids = append(ids, row.id)
	}
	return ids
}

// timerDefinition has the same form in all SDKs.
type timerDefinition struct {
	Handler string          `json:"handler"`
	Body    json.RawMessage `json:"body,omitzero"`
	AfterMs *int64          `json:"after_ms,omitzero"`
	timerOptions
}

type timerOptions struct {
	Retry        Retry             `json:"retry,omitzero"`
	Flow         string            `json:"flow,omitzero"`
	Labels       map[string]string `json:"labels,omitzero"`
	OverdueAfter Duration          `json:"overdue_after,omitzero"`
	History      Object            `json:"history,omitzero"`
}

// check refuses a bad history at once, because xcron's own refusal would come too late during an outage.
func (options timerOptions) check() error {
	history, hasHistory := options.History["for"].(Duration)

	switch {
	case !hasHistory:
		return nil
	case history <= 0 || time.Duration(history) > historyMax:
		return errors.New("xcron: a timer's history must be positive, and at most 365 days")
	case len(options.Labels) >= labelsMax:
		return errors.New("xcron: a timer with a history can have at most 7 labels, because xcron finds it through the eighth")
	}
	return nil
}

// TimerOption is an option of [App.ScheduleTx].
type TimerOption func(*timerOptions)

// WithRetry replaces the default policy, which is the preset "persistent".
func WithRetry(retry Retry) TimerOption {
	return func(options *timerOptions) { options.Retry = retry }
}

// WithFlow gives a timer the limits of this flow instead of those in [Config].
func WithFlow(flow string) TimerOption {
	return func(options *timerOptions) { options.Flow = flow }
}

// WithLabels adds labels to a timer's task.
func WithLabels(labels map[string]string) TimerOption {
	return func(options *timerOptions) { options.Labels = labels }
}

// WithOverdueAfter sets how long after its due time xcron reports a timer that has not run. Default: 15 minutes.
func WithOverdueAfter(limit time.Duration) TimerOption {
	return func(options *timerOptions) { options.OverdueAfter = Duration(limit) }
}

// WithHistory keeps the outcome of a finished timer for this long, up to 365 days, as proof that it ran.
func WithHistory(keepFor time.Duration) TimerOption {
	return func(options *timerOptions) { options.History = Object{"for": Duration(keepFor)} }
}

func checkKey(key string) error {
	length := utf8.RuneCountInString(key)
	isText := utf8.ValidString(key) && !strings.ContainsFunc(key, unicode.IsControl)

	// MySQL ignores trailing spaces in comparisons, so two different keys would collide.
	if length < 1 || length > 255 || !isText || strings.HasSuffix(key, " ") {
		return errors.New("xcron: a timer's key has 1 to 255 characters, without control characters or a trailing space")
	}
	return nil
}

func newTimerRow(key string, args TimerArgs, when Schedule, options []TimerOption) (timerRow, error) {
	if err := checkKey(key); err != nil {
		return timerRow{}, err
	}
	if args == nil || args.Kind() == "" {
		return timerRow{}, errors.New("xcron: a timer needs arguments whose Kind names its handler")
	}
	dueMs, afterMs, err := dueTime(when)
	if err != nil {
		return timerRow{}, err
	}
	body, err := encodeJSON(args)
	if err != nil {
		return timerRow{}, err
	}

	definition := timerDefinition{Handler: args.Kind(), Body: body, AfterMs: afterMs}
	for _, option := range options {
		option(&definition.timerOptions)
	}
	if err := definition.check(); err != nil {
		return timerRow{}, err
	}

	text, err := encodeJSON(definition)
	if err != nil {
		return timerRow{}, err
	}
	if len(text) > definitionBytesMax {
		return timerRow{}, fmt.Errorf("xcron: a timer's arguments and options have at most %d bytes", definitionBytesMax)
	}
	return timerRow{id: key, token: randomID(), definition: string(text), dueMs: dueMs}, nil
}

// dueTime returns a timer's due time, and its delay if it was set with one.
func dueTime(when Schedule) (dueMs int64, afterMs *int64, err error) {
	if when.After != nil && reflect.DeepEqual(when, Schedule{After: when.After}) {
		delay := max(when.After.milliseconds(), 0)
		return nowMs() + delay, &delay, nil
	}

	at, err := time.Parse(time.RFC3339, when.At)
	if err != nil || !reflect.DeepEqual(when, Schedule{At: when.At}) {
		return 0, nil, errors.New("xcron: a timer runs once, so its schedule must come from xcron.After or xcron.At")
	}
	// A forgotten time.Time would otherwise release its order at once.
	if at.UnixMilli() < 0 {
		return 0, nil, errors.New("xcron: the timer's time is before 1970: it may be an unset time.Time")
	}
	return at.UnixMilli(), nil, nil
}

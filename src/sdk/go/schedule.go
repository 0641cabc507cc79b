package xcron

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Duration is a [time.Duration] in the API's form. A plain time.Duration would be sent as a number, which is refused.
type Duration time.Duration

// milliseconds rounds up, because a task must never be early.
func (d Duration) milliseconds() int64 {
	whole := time.Duration(d).Milliseconds()
	if time.Duration(d)%time.Millisecond > 0 {
		return whole + 1
	}
	return whole
}

func (d Duration) String() string {
	return time.Duration(d).String()
}

// MarshalText implements [encoding.TextMarshaler].
func (d Duration) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%dms", d.milliseconds()), nil
}

// UnmarshalText accepts Go's units, and days as in "1d12h".
func (d *Duration) UnmarshalText(text []byte) error {
	inGoUnits := string(text)
	if count, rest, hasDays := strings.Cut(inGoUnits, "d"); hasDays {
		days, err := strconv.ParseUint(count, 10, 32)
		if err != nil {
			return fmt.Errorf("%q is not a duration", text)
		}
		inGoUnits = fmt.Sprintf("%dh%s", days*24, rest)
	}

	parsed, err := time.ParseDuration(inGoUnits)
	*d = Duration(parsed)
	return err
}

// Schedule says when a task is due. Start from [After], [At], [Cron], [Every] or [FixedDelay].
// Times are strings, because the API also accepts local times in Timezone.
type Schedule struct {
	After      *Duration `json:"after,omitzero"`
	At         string    `json:"at,omitzero"`
	Cron       string    `json:"cron,omitzero"`
	Every      Duration  `json:"every,omitzero"`
	FixedDelay bool      `json:"fixed_delay,omitzero"`
	Manual     bool      `json:"manual,omitzero"`
	Any        []Object  `json:"any,omitzero"`

	Timezone string   `json:"timezone,omitzero"`
	Dialect  string   `json:"dialect,omitzero"`
	Anchor   string   `json:"anchor,omitzero"`
	StartAt  string   `json:"start_at,omitzero"`
	EndAt    string   `json:"end_at,omitzero"`
	MaxRuns  int64    `json:"max_runs,omitzero"`
	Jitter   Duration `json:"jitter,omitzero"`
	Calendar Object   `json:"calendar,omitzero"`
	Exclude  []Object `json:"exclude,omitzero"`
}

// After is due once, after a delay on the node's clock. A negative delay counts as zero.
func After(delay time.Duration) Schedule {
	after := Duration(max(delay, 0))
	return Schedule{After: &after}
}

// At is due once, at an instant that is rounded up to a millisecond.
func At(instant time.Time) Schedule {
	rounded := instant.Add(time.Millisecond - 1).Truncate(time.Millisecond)
	return Schedule{At: rounded.UTC().Format(time.RFC3339Nano)}
}

// Cron follows a cron expression in a time zone such as "Asia/Shanghai".
func Cron(expression, timezone string) Schedule {
	return Schedule{Cron: expression, Timezone: timezone}
}

// Every is due at a fixed rate, however long the runs take.
func Every(interval time.Duration) Schedule {
	return Schedule{Every: Duration(interval)}
}

// FixedDelay waits for the delay between the end of one run and the start of the next.
func FixedDelay(delay time.Duration) Schedule {
	return Schedule{Every: Duration(delay), FixedDelay: true}
}

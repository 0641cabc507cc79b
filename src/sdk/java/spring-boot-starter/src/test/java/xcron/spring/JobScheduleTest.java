package xcron.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import xcron.junit.TestNode;

class JobScheduleTest {
    @RegisterExtension
    static final TestNode NODE = new TestNode("2027-01-01T00:00:00Z");

    static JsonNode stored(JobSchedule schedule) {
        String id = UUID.randomUUID().toString();
        NODE.client().put(id, schedule.toDefinition().to("http://127.0.0.1:9000/", "shop"));
        return NODE.client().get(id).orElseThrow().path("schedule");
    }

    @ParameterizedTest
    @ValueSource(strings = {"90s", "PT1M30S", "90000", "1m30s", "90000 "})
    void aFixedDelayIsReadAsInScheduled(String text) {
        JsonNode schedule = stored(new JobSchedule("a", "", text, "", "Asia/Shanghai", "", "", "{}"));
        assertThat(schedule.path("every").asText()).isEqualTo("1m30s");
        assertThat(schedule.path("fixed_delay").asBoolean()).isTrue();
    }

    @Test
    void weeksCountInTheCalendar() {
        JsonNode schedule = stored(new JobSchedule("a", "", "", "2w", "Europe/Berlin", "", "", "{}"));
        assertThat(schedule.path("every").asText()).isEqualTo("14d");
    }

    @Test
    void everyIsAFixedRate() {
        JsonNode schedule = stored(new JobSchedule("a", "", "", "5000", "", "", "", "{}"));
        assertThat(schedule.path("every").asText()).isEqualTo("5s");
        assertThat(schedule.has("fixed_delay")).isFalse();
    }

    @ParameterizedTest
    @CsvSource(textBlock = """
            '',        '',                  '', '',   '',  exactly one
            0 1 * * *, 5s,                  '', '',   '',  exactly one
            '',        5s,                  5s, '',   '',  exactly one
            '',        5s,                  '', bank, '',  fixedDelay with calendar
            '',        5s,                  '', '',   day, fixedDelay with period
            '',        soon,                '', '',   '',  not a duration
            '',        5,                   '', '',   '',  means milliseconds
            '',        9223372036854775807, '', '',   '',  100 years
            '',        '',                  -1, '',   '',  every = "-1"
            """)
    void anImpossibleScheduleIsRefusedByName(
            String cron, String fixedDelay, String every, String calendar, String period, String reason) {
        JobSchedule schedule = new JobSchedule("poll", cron, fixedDelay, every, "", calendar, period, "{}");
        assertThatThrownBy(schedule::toDefinition).hasMessageContainingAll("the job poll", reason);
    }
}

package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.LocalDate;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import xcron.junit.TestNode;

class SchedulesTest {
    @RegisterExtension
    final TestNode node = new TestNode("2027-01-01T00:00:00Z");

    static Definition daily(int hour) {
        return Definition.cron("0 " + hour + " * * *", "UTC").to("http://127.0.0.1:9000/", "shop").period("day");
    }

    /** Returns an instance whose further rounds the test runs by hand. */
    Schedules start(Map<String, Definition> tasks) {
        Schedules instance = new Schedules(node.client(), "shop", tasks);
        instance.close();
        return instance;
    }

    void runRounds(int count, Schedules... instances) {
        for (int round = 0; round < count; round++) {
            Stream.of(instances).forEach(Schedules::declareAll);
        }
    }

    String cron(String id) {
        return node.client().get(id).orElseThrow().at("/schedule/cron").asText();
    }

    @Test
    void anOldInstanceNeitherFlipsNorPrunes() {
        start(Map.of("a", daily(1)));
        start(Map.of("a", daily(2), "b", daily(3)));
        start(Map.of("a", daily(1)));
        assertEquals(List.of("0 2 * * *", "0 3 * * *"), List.of(cron("a"), cron("b")));
    }

    @Test
    void aRollbackRestoresTheDefinition() {
        start(Map.of("a", daily(1)));
        start(Map.of("a", daily(2)));
        runRounds(3, start(Map.of("a", daily(1))));
        assertEquals("0 1 * * *", cron("a"));
    }

    @Test
    void aCanaryKeepsItsDefinitionUntilItIsRemoved() {
        Schedules old = start(Map.of("a", daily(1)));
        Schedules canary = start(Map.of("a", daily(2)));
        for (int round = 0; round < 12; round++) {
            // The canary misses every second round.
            runRounds(2, old);
            assertEquals("0 2 * * *", cron("a"));
            runRounds(1, canary);
        }
        runRounds(10, old);
        assertEquals("0 1 * * *", cron("a"));
    }

    @Test
    void aDeployThatWasRolledBackCanBeRepeated() {
        Stream.of(1, 2, 1, 2).forEach(hour -> runRounds(3, start(Map.of("a", daily(hour)))));
        assertEquals("0 2 * * *", cron("a"));
    }

    @Test
    void aChallengeFitsBesideAFullHistory() {
        Stream.of(1, 2, 3, 4, 5, 6, 7, 8, 7).forEach(hour -> runRounds(3, start(Map.of("a", daily(hour)))));
        assertEquals("0 7 * * *", cron("a"));
    }

    @Test
    void aChallengeKeepsAnEditByHand() {
        start(Map.of("a", daily(1)));
        Schedules current = start(Map.of("a", daily(2)));
        node.client().request("PATCH", "/v1/tasks/a", Map.of("schedule", Map.of("cron", "0 5 * * *")));
        runRounds(4, start(Map.of("a", daily(1))), current);
        assertEquals("0 5 * * *", cron("a"));
    }

    @Test
    void aNewVersionGoesBack() {
        Stream.of(daily(1), daily(2), daily(1).with("/labels/version", "2")).forEach(task -> start(Map.of("a", task)));
        assertEquals("0 1 * * *", cron("a"));
    }

    @Test
    void aPauseOutlivesADeploy() {
        start(Map.of("a", daily(1)));
        node.client().request("POST", "/v1/tasks/a/pause", Map.of());
        start(Map.of("a", daily(2)));
        assertTrue(node.client().get("a").orElseThrow().hasNonNull("paused"));
    }

    @Test
    void onlyADeclarationRemovesThePeriodByOmittingIt() {
        start(Map.of("a", daily(1)));
        Definition plain = Definition.cron("0 2 * * *", "UTC").to("http://127.0.0.1:9000/", "shop")
                .with("/delivery", "at_least_once");
        node.client().put("a", plain);
        assertTrue(node.client().get("a").orElseThrow().has("period"));
        start(Map.of("a", plain));
        assertTrue(node.client().get("a").orElseThrow().path("period").isMissingNode());
    }

    @Test
    void aTaskThatHasEndedDoesNotFailTheStart() {
        start(Map.of("a", daily(1).with("/schedule/end_at", "2026-12-01T00:00:00Z"), "b", daily(2)));
        assertTrue(node.client().get("a").isEmpty());
        assertEquals("0 2 * * *", cron("b"));
    }

    @Test
    void aDeployDoesNotRestartATaskThatHasHadItsRuns() {
        Definition instalments = Definition.cron("0 1 * * *", "UTC").to("http://127.0.0.1:9/", "shop")
                .with("/schedule/max_runs", 1).with("/retry", "none");
        start(Map.of("a", instalments));
        node.advance(Duration.ofDays(1));

        start(Map.of("a", instalments.with("/schedule/cron", "0 2 * * *")));
        assertEquals("finished", node.client().get("a").orElseThrow().path("status").asText());
    }

    @Test
    void restartsDeploysAndRollbacksKeepTheDueTimeOfAFixedDelay() {
        Definition poll = Definition.fixedDelay(Duration.ofHours(1)).to("http://127.0.0.1:9000/", "shop");

        for (Definition task : List.of(poll, poll, poll.body("changed"), poll)) {
            runRounds(3, start(Map.of("a", task)));
            assertEquals("2027-01-01T01:00:00.000Z", node.client().get("a").orElseThrow().path("next_due_at").asText());
            node.advance(Duration.ofMinutes(10));
        }
    }

    @Test
    void aPutRemovesAFixedDelayByOmittingIt() {
        Definition rate = Definition.every(Duration.ofHours(1)).to("http://127.0.0.1:9000/", "shop")
                .with("/delivery", "at_least_once");
        start(Map.of("a", rate.with("/schedule/fixed_delay", true)));

        node.client().put("a", rate);
        assertTrue(node.client().get("a").orElseThrow().at("/schedule/fixed_delay").isMissingNode());
    }

    @Test
    void aDeletedTaskReturns() {
        start(Map.of("a", daily(1)));
        assertEquals(new Deleted("no"), node.client().delete("a"));
        start(Map.of("a", daily(1)));
        assertEquals("0 1 * * *", cron("a"));
    }

    @Test
    void aTaskMayNeedALaterOne() {
        start(Map.of("a", daily(2).merge("{\"needs\": {\"tasks\": [\"b\"]}}"), "b", daily(1)));
        assertEquals("0 2 * * *", cron("a"));
    }

    @Test
    void theTaskOfAnotherOwnerIsLeftAlone() {
        node.client().put("a", daily(1).with("/owner", "bank"));
        assertThrows(IllegalStateException.class, () -> start(Map.of("a", daily(2))));
        assertEquals("0 1 * * *", cron("a"));
    }

    @Test
    void aRejectedTaskFailsTheStart() {
        Map<String, Definition> tasks = Map.of("a", daily(1).calendar("bank"));
        assertTrue(assertThrows(IllegalStateException.class, () -> start(tasks)).getMessage().contains("bank"));
        node.client().putCalendar("bank", List.of(LocalDate.of(2027, 1, 4)), LocalDate.of(2100, 12, 31));
        start(tasks);
    }
}

package xcron;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertThrows;

import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class RunningTimersTest {
    final RunningTimers running = new RunningTimers();

    @BeforeEach
    void fill() {
        running.setLimit(2);
        running.admit("a", 0);
        running.admit("b", 0);
    }

    @Test
    void quickHandlersCauseNoRefusal() {
        assertDoesNotThrow(() -> running.admit("c", RunningTimers.SLOW_NANOS - 1));
    }

    @Test
    void hangingHandlersKeepOthersOutUntilOneEnds() {
        assertThrows(XcronException.Busy.class, () -> running.admit("c", RunningTimers.SLOW_NANOS));
        running.remove("b");
        assertDoesNotThrow(() -> running.admit("c", RunningTimers.SLOW_NANOS));
    }
}

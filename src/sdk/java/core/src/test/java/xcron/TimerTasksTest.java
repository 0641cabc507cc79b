package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class TimerTasksTest {
    @ParameterizedTest
    @CsvSource({"/a?key=k&v=1,true", "/a?key=***&v=1,true", "/a?key=***&v=2,false", "/b?key=***&v=1,false"})
    void aHiddenSecretDoesNotCountAsAnotherUrl(String shown, boolean isSame) {
        TimerTasks tasks = new TimerTasks(null, () -> "http://127.0.0.1/a?key=k&v=1", "shop");
        Definition task = Definition.after(Duration.ZERO).to("http://127.0.0.1" + shown, "shop");
        assertEquals(isSame, tasks.callsUs(task.fields()));
    }
}

package xcron.spring;

import static org.assertj.core.api.Assertions.assertThat;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.io.IOException;
import org.junit.jupiter.api.Test;

class MetadataTest {
    @Test
    void everySettingHasADescription() throws IOException {
        File generated = new File("target/classes/META-INF/spring-configuration-metadata.json");
        JsonNode settings = new ObjectMapper().readTree(generated).path("properties");

        assertThat(settings.findValuesAsText("name"))
                .contains("xcron.url", "xcron.timers.process-concurrency", "management.health.xcron.enabled");
        assertThat(settings).allMatch(setting -> setting.path("description").asText().endsWith("."));
    }
}

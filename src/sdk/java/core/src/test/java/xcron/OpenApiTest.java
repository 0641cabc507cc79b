package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import xcron.junit.TestNode;

class OpenApiTest {
    @RegisterExtension
    static final TestNode NODE = new TestNode("2027-01-01T00:00:00Z");
    static final JsonNode DOCUMENT = NODE.client().request("GET", "/openapi.json", null);

    static JsonNode schema(String name) {
        return DOCUMENT.requiredAt("/components/schemas/" + name);
    }

    /** A schema, and all that it refers to or chooses from. */
    static Stream<JsonNode> variants(JsonNode schema) {
        List<JsonNode> others = new ArrayList<>();
        List.of("anyOf", "oneOf", "allOf").forEach(name -> schema.path(name).forEach(others::add));
        if (schema.has("$ref")) {
            others.add(DOCUMENT.requiredAt(schema.path("$ref").asText().substring(1)));
        }
        return Stream.concat(Stream.of(schema), others.stream().flatMap(OpenApiTest::variants));
    }

    static boolean fits(JsonNode value, JsonNode schema) {
        String type = value.isIntegralNumber() ? "integer" : value.getNodeType().name().toLowerCase(Locale.ROOT);
        return variants(schema).filter(variant -> variant.path("type").toString().contains(type))
                .anyMatch(variant -> value.properties().stream()
                        .allMatch(field -> fits(field.getValue(), variant.path("properties").path(field.getKey()))));
    }

    @Test
    void resultsHaveTheFieldsOfTheirSchemas() {
        Map.of("WriteResponse", new Written("a", 1, null, "failed"), "TaskDeleted", new Deleted("no"),
                "Problem", new Problem(400, "", "", "", ""))
                .forEach((name, result) -> assertTrue(fits(Json.tree(result), schema(name)), name));
    }

    @Test
    void definitionsHaveTheFieldsOfTheSchema() {
        Duration hour = Duration.ofHours(1);
        Definition all = Definition.cron("0 0 1 * * *", "UTC").to("url", "shop").calendar("bank").period("day")
                .retry("none").longJob(hour, hour);
        Stream.of(all, Definition.at(Instant.EPOCH), Definition.after(hour), Definition.every(hour),
                        Definition.fixedDelay(hour))
                .forEach(task -> assertTrue(fits(task.fields(), schema("Definition")), task.fields().toString()));
        assertFalse(fits(all.with("/callback/signWith", "shop").fields(), schema("Definition")));
    }

    @Test
    void theNamespaceGoesToTheRoutesThatTakeOne() {
        for (var path : DOCUMENT.required("paths").properties()) {
            for (var operation : path.getValue().properties()) {
                String method = operation.getKey().toUpperCase(Locale.ROOT);
                String parameters = operation.getValue().path("parameters").toString();
                boolean takesOne = parameters.matches(".*(\"name\":\"|parameters/)namespace\".*");
                assertEquals(takesOne, Routes.takesNamespace(method, path.getKey()), method + " " + path.getKey());
            }
        }
    }
}

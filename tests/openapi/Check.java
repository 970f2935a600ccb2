// Uses a node through the generated Java client. Usage: Check URL

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.ApiResponse;
import org.openapitools.client.api.DataApi;
import org.openapitools.client.model.ErrorBody;
import org.openapitools.client.model.ListResponse;
import org.openapitools.client.model.PutRequest;
import org.openapitools.client.model.ReadResponse;
import org.openapitools.client.model.WriteResponse;

public class Check {
    static final ApiClient CLIENT = new ApiClient();
    static DataApi data;

    static void expect(Object seen, Object wanted) {
        if (!Objects.equals(seen, wanted)) {
            throw new AssertionError("got " + seen + ", expected " + wanted);
        }
    }

    static String code(Callable<?> request) throws Exception {
        try {
            return "no error: " + request.call();
        } catch (ApiException refusal) {
            return CLIENT.getObjectMapper().readValue(refusal.getResponseBody(), ErrorBody.class).getCode().getValue();
        }
    }

    static ApiResponse<WriteResponse> write(String key, Object value, String ifMatch, String ifNoneMatch) throws ApiException {
        return data.writeWithHttpInfo(key, new PutRequest().value(value), null, 600.0, null, null, ifMatch, ifNoneMatch, null, null, null, null);
    }

    static ReadResponse read(String key) throws ApiException {
        return data.read(key, null, null, null, null, null);
    }

    static ListResponse list(Integer limit, String cursor) throws ApiException {
        return data.callList("java/", null, null, null, null, null, null, null, limit, cursor, null);
    }

    public static void main(String[] arguments) throws Exception {
        CLIENT.updateBaseUri(arguments[0]);
        data = new DataApi(CLIENT);

        String key = "java/a b+ü?";
        for (Object value : List.of(Map.of("n", 1.5, "list", Arrays.asList(null, true)), "text", 7, false)) {
            WriteResponse written = write(key, value, null, null).getData();
            ReadResponse found = read(key);
            expect(List.of(found.getKey(), found.getValue(), found.getContext()), List.of(key, value, written.getContext()));
            expect(found.getExpiresAt() != null, true);
        }

        String etag = write("java/cas", "first", null, "*").getHeaders().get("etag").get(0);
        expect(code(() -> write("java/cas", "lost", null, "*")), "PRECONDITION_FAILED");
        expect(write("java/cas", "second", etag, null).getData().getFence() > 0, true);
        expect(code(() -> write("java/cas", "lost", etag, null)), "PRECONDITION_FAILED");
        expect(read("java/cas").getValue(), "second");

        ListResponse first = list(1, null);
        ListResponse second = list(null, first.getCursor());
        expect(List.of(first.getKeys(), second.getKeys()), List.of(List.of(key), List.of("java/cas")));
        expect(second.getCursor(), null);

        data.delete(key, null, null, null, null, null);
        expect(code(() -> read(key)), "KEY_NOT_FOUND");

        // a later release may add fields and codes
        CLIENT.getObjectMapper().readValue("{\"error\": \"\", \"code\": \"LATER\", \"later\": 1}", ErrorBody.class);
        System.out.println("openapi: a generated Java client works");
    }
}

package klamm;

import java.util.HashMap;
import java.util.Map;
import org.mockito.MockMakers;
import org.mockito.Mockito;
import org.mockito.invocation.InvocationOnMock;
import org.mockito.stubbing.Answer;

/** Builds an object that stands in for a part of a Kafka server. Methods without an answer fail the test. */
public final class StandIn<T> {
    private final Class<T> type;
    private final Map<String, Answer<?>> answers = new HashMap<>();

    public StandIn(Class<T> type) {
        this.type = type;
        answers.put("toString", call -> "Klamm's " + type.getSimpleName());
    }

    /** Returns the error for a test that needs what only Kafka has. It is an Error, so that no loop waits it out. */
    public static Error missing(String what) {
        return new LinkageError("Only Kafka has " + what);
    }

    public StandIn<T> answer(String method, Answer<?> answer) {
        answers.put(method, answer);
        return this;
    }

    public StandIn<T> run(String method, Runnable action) {
        return answer(method, call -> {
            action.run();
            return null;
        });
    }

    public T build() {
        return Mockito.mock(type, Mockito.withSettings().mockMaker(MockMakers.SUBCLASS).stubOnly().defaultAnswer(this::respond));
    }

    private Object respond(InvocationOnMock call) throws Throwable {
        String method = call.getMethod().getName();
        if (!answers.containsKey(method)) {
            throw missing(type.getSimpleName() + "." + method);
        }
        return answers.get(method).answer(call);
    }
}

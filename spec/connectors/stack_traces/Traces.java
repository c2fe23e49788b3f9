// Prints log events to standard error. A line with @@ separates two events.
import java.util.logging.Level;
import java.util.logging.Logger;

public class Traces {
    static class Declined extends RuntimeException {
        Declined(String message, Throwable cause) { super(message, cause); }
    }

    static void pay() {
        try (AutoCloseable card = () -> { throw new java.io.IOException("cannot close"); }) {
            Integer.parseInt("12,50");
        } catch (Exception cause) {
            throw new IllegalStateException("payment failed:\nthe amount is invalid", cause);
        }
    }

    public static void main(String[] arguments) {
        System.setProperty("java.util.logging.SimpleFormatter.format", "%4$s %5$s%6$s%n");
        System.err.println("INFO started\n@@");
        try {
            pay();
        } catch (RuntimeException error) {
            Logger.getGlobal().log(Level.SEVERE, "order 7", error);
            System.err.println("@@\nINFO retrying\n@@\nWARN order 8");
            new Declined("declined", error).printStackTrace();
        }
        System.err.println("@@\nINFO stopping\n@@");
        pay();
    }
}

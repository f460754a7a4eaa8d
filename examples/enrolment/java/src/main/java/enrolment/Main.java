package enrolment;

/** Tries each feature once. It needs an empty log with the projection {@code courses}. */
public final class Main {
    public static void main(String[] arguments) throws Exception {
        try (var app = new App(App.variable("ANNALS_URL"), App.variable("EMAIL_SECRET"))) {
            app.define("c1", "Logic", 1);
            app.define("c2", "Algebra", 20);
            app.define("c3", "Rhetoric", 30);
            app.register("s1", "Ada", "ada@example.com");
            app.register("s2", "Bob", "bob@example.com");

            // Ada gets the only seat.
            app.enrol("c1", "s1");
            try {
                app.enrol("c1", "s2");
            } catch (Command.Rejected rejection) {
                System.out.println("Bob: " + rejection.getMessage());
            }
            app.enrol("c2", "s2");
            System.out.println(app.dashboard(1));

            // Ada's address is taken until she is forgotten.
            try {
                app.register("s3", "Ada", "ADA@example.com");
            } catch (Command.Rejected rejection) {
                System.out.println("Ada: " + rejection.getMessage());
            }
            System.out.println("before: " + app.history("s1"));
            app.forget("s1");
            System.out.println("after: " + app.history("s1"));
            app.register("s3", "Ada", "ada@example.com");
            System.out.println("Ada has registered again");
        }
    }
}

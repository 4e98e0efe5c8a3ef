package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** Consumes shop events, or sends them with the profile {@code send}. */
@SpringBootApplication
public class ShopApplication {
    public static void main(String[] args) {
        var context = SpringApplication.run(ShopApplication.class, args);
        if (context.getEnvironment().matchesProfiles("send")) {
            System.exit(SpringApplication.exit(context));
        }
    }
}

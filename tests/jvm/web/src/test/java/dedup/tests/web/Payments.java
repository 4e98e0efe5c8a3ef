package dedup.tests.web;

import dedup.spring.Idempotent;

class Payments {
    @Idempotent(topic = "${payments.topic}", key = "#id")
    public String pay(String id) {
        return "paid";
    }
}

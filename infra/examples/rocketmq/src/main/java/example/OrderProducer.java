package example;

import java.nio.charset.StandardCharsets;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;

/** Sends one order. */
public final class OrderProducer {
    private OrderProducer() {}

    public static void main(String[] args) throws Exception {
        if (args.length != 4) {
            System.err.println("usage: OrderProducer NAME_SERVER TOPIC EVENT_ID AMOUNT");
            System.exit(2);
        }
        Message message = new Message(args[1], args[3].getBytes(StandardCharsets.UTF_8));
        // RocketMQ's own message id changes when the application sends the event again.
        message.setKeys(args[2]);

        DefaultMQProducer producer = new DefaultMQProducer("shop");
        producer.setNamesrvAddr(args[0]);
        producer.setSendMsgTimeout(30_000);
        producer.setMqClientApiTimeout(30_000);
        producer.start();
        try {
            producer.send(message);
        } finally {
            producer.shutdown();
        }
    }
}

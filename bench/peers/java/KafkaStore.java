import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * A topic in Kafka with one partition, whose replicas each call fsync before they confirm a batch.
 * An entry is one of Kafka's records. Its key is that of the entry's first record, and its value is
 * the rest. An option whose name contains a dot is a setting of the producer.
 */
final class KafkaStore implements Store {
    /** The leader is always broker 2, so that its code stays compiled. Broker 1 is the controller. */
    private static final List<Integer> REPLICAS = List.of(2, 3, 1);
    private static final Duration READ_TIMEOUT = Duration.ofSeconds(20);

    private final Records records;
    private final int batch;
    private final String topic = "records-" + System.nanoTime();
    private final TopicPartition partition = new TopicPartition(topic, 0);
    private final Admin admin;
    private final KafkaProducer<byte[], byte[]> producer;
    private final KafkaConsumer<byte[], byte[]> consumer;

    KafkaStore(Records records, Options options) throws Exception {
        this.records = records;
        batch = options.batch();
        Map<String, Object> client = new HashMap<>(Map.of(
                "bootstrap.servers", options.text("at"), "enable.metrics.push", false, "retry.backoff.ms", 20));
        // With --trust, the clients use TLS, and accept only the certificate in that file.
        if (options.text("trust") != null) {
            client.putAll(Map.of("security.protocol", "SSL", "ssl.truststore.type", "PEM",
                    "ssl.truststore.location", options.text("trust")));
        }
        admin = Admin.create(client);
        NewTopic settings = new NewTopic(topic, Map.of(0, REPLICAS))
                .configs(Map.of("flush.messages", "1", "min.insync.replicas", "2"));
        admin.createTopics(List.of(settings)).all().get();
        producer = new KafkaProducer<>(
                producerSettings(client, options), new ByteArraySerializer(), new ByteArraySerializer());
        consumer = new KafkaConsumer<>(client, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        // The first record waits until the topic is ready. It is not one of the entries.
        producer.send(new ProducerRecord<>(topic, new byte[0], new byte[0])).get();
    }

    private static Map<String, Object> producerSettings(Map<String, Object> client, Options options) {
        Map<String, Object> settings = new HashMap<>(client);
        settings.put("acks", "all");
        settings.put("compression.type", "lz4");
        settings.put("buffer.memory", 256L << 20);
        settings.put("max.request.size", 16 << 20);
        settings.put("send.buffer.bytes", -1); // The kernel sizes the socket's buffer.
        options.all().forEach((name, value) -> {
            if (name.contains(".")) {
                settings.put(name, value);
            }
        });
        return settings;
    }

    @Override
    public void write(long number, Callback callback) {
        byte[] key = new byte[Records.KEY_BYTES];
        byte[] value = new byte[batch * Records.BYTES - Records.KEY_BYTES];
        records.copy(number, key, 0, value, 0);
        for (int i = 1; i < batch; i++) {
            records.copy(number + i, value, i * Records.BYTES - Records.KEY_BYTES, value, i * Records.BYTES);
        }
        producer.send(new ProducerRecord<>(topic, partition.partition(), key, value),
                (metadata, error) -> callback.completed(metadata.offset(), error));
    }

    @Override
    public long seal() throws Exception {
        producer.close();
        var description = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic);
        if (description.partitions().get(0).isr().size() != REPLICAS.size()) {
            throw new IllegalStateException("a replica is not in sync: " + description);
        }
        consumer.assign(List.of(partition));
        return consumer.endOffsets(List.of(partition)).get(partition) - 1;
    }

    @Override
    public Map<Long, byte[]> readFrom(long position) {
        Map<Long, byte[]> entries = new HashMap<>();
        consumer.seek(partition, position);
        for (var record : consumer.poll(READ_TIMEOUT)) {
            ByteBuffer entry = ByteBuffer.allocate(record.key().length + record.value().length);
            entries.put(record.offset(), entry.put(record.key()).put(record.value()).array());
        }
        return entries;
    }

    @Override
    public void delete() throws Exception {
        consumer.close();
        admin.deleteTopics(List.of(topic)).all().get();
        admin.close();
    }
}

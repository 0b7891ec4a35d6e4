# One broker: localhost:9092 for programs on the host, rafka:19092 for other containers.
# Its console is at http://localhost:9080. Like the broker, it asks for no login.
services:
  rafka:
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    command: "run --config /etc/rafka/image.properties --config env: --console 0.0.0.0:9080 --anonymous"
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9080:9080
    environment:
      KAFKA_LISTENERS: HOST://:9092,CONTAINERS://:19092
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,CONTAINERS://rafka:19092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,CONTAINERS:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: CONTAINERS
    volumes:
      - data:/var/lib/rafka
    healthcheck:
      test: [CMD, rafka, health, --no-strict, --bootstrap, "rafka:19092"]
      interval: 5s
      timeout: 10s
      start_period: 30s
    stop_grace_period: 1m
    restart: unless-stopped

volumes:
  data:

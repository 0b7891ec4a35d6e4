"""Writes the audit log: `stage` sees events, `sender` brings them to the topic's leader, `appender` chains them."""

package rafka;

import rafka.internal.Feed;

/** A record that is locked for one member, until it is {@linkplain ShareMember#settle settled} or the lock expires. */
public final class Delivery {
    final Feed.Pushed pushed;

    Delivery(Feed.Pushed pushed) {
        this.pushed = pushed;
    }

    /** {@return the record} */
    public StoredRecord record() {
        return pushed.record();
    }

    /** {@return how often it has been delivered, from 1} */
    public int deliveries() {
        return pushed.deliveries();
    }
}

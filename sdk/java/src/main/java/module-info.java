/** A client of Rafka's native protocol. It needs nothing but the JDK. */
module rafka {
    exports rafka;
    exports rafka.proof;
}

"""Access control lists: their model, their index, and the decisions made from them."""

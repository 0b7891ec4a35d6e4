"""The profile `acls`: rights that change while their users produce and fetch."""

"""The Kubernetes operator, as pure scripts: `tasks` has its loops, and `steps` what a driver does for them."""

"""Changes a cluster's nodes one safe step at a time: `facts` observes, `planner` decides, `performer` acts."""

"""Third-party clients of Nomad's API with real agents."""

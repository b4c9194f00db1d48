"""The functions of the app that the drill changes."""

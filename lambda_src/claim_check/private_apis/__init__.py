"""The code that reads stack frames, or patches or inspects another library."""

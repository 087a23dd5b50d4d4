"""How a pool leaves its fleet. ``shutdown`` has the steps, and names the module of each."""

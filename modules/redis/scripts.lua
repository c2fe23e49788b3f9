-- What the node of a client answers of scripts and functions; each as in commands.lua.

return { commands = {} }

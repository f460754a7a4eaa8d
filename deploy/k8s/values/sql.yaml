# Two pods of annals-sql behind the Service annals-sql. It restarts the voters, which need that address.
sql: { enabled: true }

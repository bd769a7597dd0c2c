//! Calls of the service Auth. Each user has its own name for a password.

use synod_etcd::api::*;

use super::bytes;
use super::cluster::Etcd;

/// The option that makes logins quick in a build without optimisation.
pub const CHEAP_PASSWORDS: &str = "--bcrypt-cost=4";

pub fn permission(kind: i32, key: &str, range_end: &str) -> Permission {
    Permission { kind, key: bytes(key), range_end: bytes(range_end) }
}

impl Etcd {
    pub async fn auth<R: Message>(&self, method: &str, request: impl Message) -> Result<R> {
        self.0.call(&format!("etcdserverpb.Auth/{method}"), &request).await
    }

    pub async fn change_auth(&self, method: &str, request: impl Message) {
        self.auth::<Acknowledgement>(method, request).await.expect(method);
    }

    /// Adds a user, and a role of the same name with these permissions.
    pub async fn add_user(&self, name: &str, permissions: &[Permission]) {
        let user = UserAddRequest { name: name.into(), password: name.into(), ..default() };
        self.change_auth("UserAdd", user).await;
        self.change_auth("RoleAdd", NameRequest { name: name.into() }).await;
        let grant = GrantRoleRequest { user: name.into(), role: name.into() };
        self.change_auth("UserGrantRole", grant).await;
        for permission in permissions {
            let grant =
                GrantPermissionRequest { name: name.into(), perm: Some(permission.clone()) };
            self.change_auth("RoleGrantPermission", grant).await;
        }
    }

    /// Adds root, enables users, and returns a client of root.
    pub async fn enable_users(&self) -> Etcd {
        self.add_user("root", &[]).await;
        self.change_auth("AuthEnable", Empty {}).await;
        self.log_in("root").await.unwrap()
    }

    /// Returns a client of this user, on the same connection.
    pub async fn log_in(&self, name: &str) -> Result<Etcd> {
        let request = AuthenticateRequest { name: name.into(), password: name.into() };
        let response: AuthenticateResponse = self.auth("Authenticate", request).await?;
        Ok(self.with_token(&response.token))
    }

    pub fn with_token(&self, token: &str) -> Etcd {
        let mut client = self.clone();
        client.0.metadata.insert("token", token.try_into().unwrap());
        client
    }

    pub fn token(&self) -> &str {
        self.0.metadata["token"].to_str().unwrap()
    }

    /// Returns the file that `etcdctl snapshot save` would write.
    pub async fn snapshot(&self) -> Result<Vec<u8>> {
        let mut stream = self.0.open("etcdserverpb.Maintenance/Snapshot", &Empty {}).await?;
        let mut file = Vec::new();
        while let Some(SnapshotResponse { blob, .. }) = stream.next().await? {
            file.extend_from_slice(&blob);
        }
        Ok(file)
    }
}

//! The messages of the service Auth, with etcd's field numbers.

use bytes::Bytes;

use super::Header;

/// The types of a [`Permission`].
pub const READ: i32 = 0;
pub const WRITE: i32 = 1;
pub const READ_WRITE: i32 = 2;

super::messages! {
    Permission {
        kind as "permType": i32 = 1, int32 ["READ", "WRITE", "READWRITE"];
        key: Bytes = 2, bytes;
        range_end: Bytes = 3, bytes;
    }
    UserOptions { no_password: bool = 1, bool; }

    AuthenticateRequest {
        name: String = 1, string;
        password: String = 2, string;
    }
    AuthenticateResponse {
        header: Header = 1, message optional;
        token: String = 2, string;
    }
    AuthStatusResponse {
        header: Header = 1, message optional;
        enabled: bool = 2, bool;
        auth_revision as "authRevision": u64 = 3, uint64;
    }

    /// The request of `UserGet`, `UserDelete` and `RoleAdd`.
    NameRequest { name: String = 1, string; }
    /// The request of `RoleGet` and `RoleDelete`.
    RoleRequest { role: String = 1, string; }
    UserAddRequest {
        name: String = 1, string;
        password: String = 2, string;
        options: Option<UserOptions> = 3, message optional;
        /// A hash of bcrypt, in base64.
        hashed_password as "hashedPassword": String = 4, string;
    }
    ChangePasswordRequest {
        name: String = 1, string;
        password: String = 2, string;
        hashed_password as "hashedPassword": String = 3, string;
    }
    GrantRoleRequest {
        user: String = 1, string;
        role: String = 2, string;
    }
    RevokeRoleRequest {
        name: String = 1, string;
        role: String = 2, string;
    }
    GrantPermissionRequest {
        name: String = 1, string;
        perm: Option<Permission> = 2, message optional;
    }
    RevokePermissionRequest {
        role: String = 1, string;
        key: Bytes = 2, bytes;
        range_end: Bytes = 3, bytes;
    }

    /// The response of `UserGet` and `RoleList`.
    RolesResponse {
        header: Header = 1, message optional;
        roles: Vec<String> = 2, string repeated;
    }
    UserListResponse {
        header: Header = 1, message optional;
        users: Vec<String> = 2, string repeated;
    }
    RoleGetResponse {
        header: Header = 1, message optional;
        perm: Vec<Permission> = 2, message repeated;
    }
}
